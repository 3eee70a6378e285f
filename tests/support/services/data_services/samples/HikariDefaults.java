import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;

/** JDBC and HikariCP with their defaults. */
public class HikariDefaults extends Serving {
    // begin weak
    static void configure(HikariConfig config) {}

    static void afterError(HikariDataSource pool, Connection connection, SQLException error) {}
    // end weak

    static void transfer(HikariDataSource pool) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            try (Statement statement = connection.createStatement()) {
                connection.setAutoCommit(false);
                for (int amount : new int[] {-1, 1}) {
                    statement.execute("INSERT INTO entries VALUES (" + amount + ")"); // calls: BEGIN, INSERT entries
                }
                connection.commit(); // calls: COMMIT
            } catch (SQLException error) {
                afterError(pool, connection, error);
                throw error;
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        HikariConfig config = new HikariConfig();
        config.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + System.getenv("POSTGRES_PORT") + "/postgres?user=shop");
        configure(config);
        HikariDataSource pool = new HikariDataSource(config);
        serve(() -> transfer(pool));
    }
}
