import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;
import java.util.concurrent.locks.LockSupport;

/** Transactions through HikariCP. */
public class Client {
    public static void main(String[] arguments) {
        var pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://" + arguments[0] + ":" + arguments[1] + "/postgres?user=shop&socketTimeout=5");
        pool.setMaximumPoolSize(3);
        pool.setAutoCommit(false);
        for (int worker = 0; worker < 3; worker++) {
            new Thread(() -> work(pool)).start();
        }
    }

    static void work(HikariDataSource pool) {
        while (true) {
            long startedAt = System.nanoTime();
            try (var connection = pool.getConnection(); var statement = connection.createStatement()) {
                var rows = statement.executeQuery("SELECT pg_backend_pid()");
                rows.next();
                int backend = rows.getInt(1);
                connection.commit();
                System.out.println("ok " + (System.nanoTime() - startedAt) / 1_000_000 + " " + backend);
            } catch (SQLException error) {
                System.out.println("error " + error);
            }
            LockSupport.parkNanos(50_000_000);
        }
    }
}
