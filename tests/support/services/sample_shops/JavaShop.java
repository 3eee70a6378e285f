import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** A shop on the JDK's HTTP server and client, pgjdbc and HikariCP, with one weakness for each check unless REPAIRED is 1. */
public class JavaShop {
    static final boolean REPAIRED = "1".equals(System.getenv("REPAIRED"));
    static final Duration TIMEOUT = Duration.ofSeconds(1);
    static final long BACKOFF_MS = 100;
    static final long POLL_MS = 400;
    static final int SHUTDOWN_SECONDS = 5;
    static final int WORKER_THREADS = 4;
    static final int REDIS_POOL_SIZE = 8;
    static final int CHARGES_PER_STATEMENT = 30;

    static final HikariDataSource database = createPool(TIMEOUT);
    static final HikariDataSource reportDatabase = REPAIRED ? database : createPool(Duration.ZERO);
    static final Queue<RedisConnection> redisPool = new ConcurrentLinkedQueue<>();
    static final HttpClient payments = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    /** The handlers, which return the status of the response. */
    static final Map<String, Callable<Integer>> ROUTES = Map.of(
            "GET /health", () -> 200,
            "GET /login", () -> 200,
            "GET /report", JavaShop::report,
            "GET /cart", JavaShop::cart,
            "POST /orders", JavaShop::order,
            "POST /cart", JavaShop::addToCart,
            "GET /account", JavaShop::account,
            "GET /stock", JavaShop::stock,
            "GET /statement", JavaShop::statement);

    public static void main(String[] arguments) throws Exception {
        for (int count = 0; count < REDIS_POOL_SIZE; count++) {
            redisPool.add(new RedisConnection());
        }
        query(database, "SELECT 1");
        query(reportDatabase, "SELECT 1");
        Executors.newSingleThreadScheduledExecutor()
                .scheduleWithFixedDelay(JavaShop::pollPayments, 0, POLL_MS, TimeUnit.MILLISECONDS);
        System.setProperty("sun.net.httpserver.nodelay", "true");
        HttpServer server = HttpServer.create(new InetSocketAddress(host("SHOP"), port("PORT")), 256);
        // Isolation: all requests share four threads, so any dependency that hangs blocks all of them.
        server.setExecutor(REPAIRED ? Executors.newCachedThreadPool() : Executors.newFixedThreadPool(WORKER_THREADS));
        server.createContext("/", JavaShop::handle);
        server.start();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> server.stop(SHUTDOWN_SECONDS)));
    }

    static void handle(HttpExchange exchange) throws IOException {
        int status;
        try {
            status = ROUTES.getOrDefault(exchange.getRequestMethod() + " " + exchange.getRequestURI(), () -> 404).call();
        } catch (Exception error) {
            System.err.println(exchange.getRequestURI() + " failed: " + error);
            status = 503;
        }
        if (status == 302) {
            exchange.getResponseHeaders().set("Location", "/login");
        }
        exchange.sendResponseHeaders(status, -1);
        exchange.close();
    }

    /** Timeout: the pool for reports has no socket timeout. */
    static int report() throws SQLException {
        query(reportDatabase, "SELECT sum(amount) FROM prices");
        return 200;
    }

    static int cart() throws IOException {
        redis("HLEN", "cart:1");
        return 200;
    }

    /** Duplicate write: an INSERT in autocommit mode is retried. The repair retries only before it has sent COMMIT. */
    static int order() throws Exception {
        Instant deadline = Instant.now().plus(TIMEOUT);
        for (int attempt = 1; ; attempt++) {
            boolean isCommitting = false;
            try (Connection connection = database.getConnection()) {
                connection.setAutoCommit(!REPAIRED);
                connection.createStatement().executeUpdate("INSERT INTO orders (product) VALUES (1)");
                if (REPAIRED) {
                    isCommitting = true;
                    connection.commit();
                }
                return 201;
            } catch (SQLException error) {
                database.getHikariPoolMXBean().softEvictConnections();
                if (isCommitting || attempt == 3 || Instant.now().isAfter(deadline)) {
                    throw error;
                }
                Thread.sleep(BACKOFF_MS * attempt);
            }
        }
    }

    /** Swallowed error: Redis is the only store of the cart, but a failed write is only logged. */
    static int addToCart() throws IOException {
        try {
            redis("HSET", "cart:1", "product:1", "1");
        } catch (IOException error) {
            if (REPAIRED) {
                throw error;
            }
            System.err.println("The cart was not saved: " + error);
        }
        return 201;
    }

    /** Wrong status: a user whose session cannot be read is sent to the login page. */
    static int account() throws IOException {
        try {
            return redis("EXISTS", "session:valid") == 1 ? 200 : 302;
        } catch (IOException error) {
            if (REPAIRED) {
                throw error;
            }
            return 302;
        }
    }

    /** Retry storm: the query is repeated in a tight loop until the deadline. The repair backs off exponentially. */
    static int stock() throws Exception {
        Instant deadline = Instant.now().plus(TIMEOUT);
        for (long pauseMs = BACKOFF_MS; ; pauseMs *= 2) {
            try {
                query(database, "SELECT quantity FROM stock WHERE product = 1");
                return 200;
            } catch (SQLException error) {
                if (Instant.now().plusMillis(REPAIRED ? pauseMs : 0).isAfter(deadline)) {
                    throw error;
                }
                if (REPAIRED) {
                    Thread.sleep(pauseMs);
                }
            }
        }
    }

    /** Latency amplification: 30 charges are fetched one after the other. */
    static int statement() throws Exception {
        if (REPAIRED) {
            callPayments("/charges?limit=" + CHARGES_PER_STATEMENT);
            return 200;
        }
        for (int charge = 1; charge <= CHARGES_PER_STATEMENT; charge++) {
            callPayments("/charges/" + charge);
        }
        return 200;
    }

    /**
     * Run a Redis command whose reply is an integer.
     *
     * <p>Recovery: the pool never checks its idle connections, so after an outage each of them fails one request. The
     * repair closes them all at the first failure, and repeats the command, which is idempotent, on a new connection.
     */
    static long redis(String... words) throws IOException {
        RedisConnection pooled = redisPool.poll();
        RedisConnection connection = pooled == null ? new RedisConnection() : pooled;
        try {
            return connection.call(words);
        } catch (IOException error) {
            if (!REPAIRED) {
                throw error;
            }
            redisPool.forEach(RedisConnection::disconnect);
            return connection.call(words);
        } finally {
            if (redisPool.size() < REDIS_POOL_SIZE) {
                redisPool.add(connection);
            } else {
                connection.disconnect();
            }
        }
    }

    static long query(HikariDataSource pool, String sql) throws SQLException {
        try (Connection connection = pool.getConnection(); ResultSet rows = connection.createStatement().executeQuery(sql)) {
            rows.next();
            return rows.getLong(1);
        } catch (SQLException error) {
            // The other connections may be broken too. An error of the server, in contrast, proves that it is reachable.
            if (error.getSQLState() == null || error.getSQLState().startsWith("08")) {
                pool.getHikariPoolMXBean().softEvictConnections();
            }
            throw error;
        }
    }

    static void callPayments(String path) throws IOException, InterruptedException {
        URI address = URI.create("http://" + host("PAYMENTS") + ":" + port("PAYMENTS_PORT") + path);
        HttpRequest request = HttpRequest.newBuilder(address).timeout(TIMEOUT).build();
        int status = payments.send(request, HttpResponse.BodyHandlers.discarding()).statusCode();
        if (status != 200) {
            throw new IOException("payments answered " + status);
        }
    }

    static void pollPayments() {
        try {
            callPayments("/status");
        } catch (IOException | InterruptedException error) {
            System.err.println("Payments is unavailable: " + error);
        }
    }

    static HikariDataSource createPool(Duration socketTimeout) {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://" + host("POSTGRES") + ":" + port("POSTGRES_PORT") + "/postgres?user=shop");
        pool.addDataSourceProperty("socketTimeout", String.valueOf(socketTimeout.toSeconds()));
        pool.setMinimumIdle(1);
        pool.setMaximumPoolSize(4);
        pool.setConnectionTimeout(TIMEOUT.toMillis());
        pool.setValidationTimeout(TIMEOUT.toMillis() / 4);
        return pool;
    }

    static String host(String name) {
        return System.getenv().getOrDefault(name + "_HOST", "127.0.0.1");
    }

    static int port(String variable) {
        return Integer.parseInt(System.getenv(variable));
    }

    /** A minimal Redis client, because Debian packages none for Java. After a failure, its next call reconnects. */
    static class RedisConnection {
        private Socket socket;
        private BufferedReader replies;

        synchronized long call(String... words) throws IOException {
            StringBuilder command = new StringBuilder("*" + words.length + "\r\n");
            for (String word : words) {
                command.append("$" + word.length() + "\r\n" + word + "\r\n");
            }
            try {
                if (socket == null) {
                    socket = new Socket(host("REDIS"), port("REDIS_PORT"));
                    socket.setSoTimeout((int) TIMEOUT.toMillis());
                    replies = new BufferedReader(new InputStreamReader(socket.getInputStream()));
                }
                socket.getOutputStream().write(command.toString().getBytes());
                String reply = replies.readLine();
                if (reply == null || !reply.startsWith(":")) {
                    throw new IOException("Redis answered " + reply);
                }
                return Long.parseLong(reply.substring(1));
            } catch (IOException error) {
                disconnect();
                throw error;
            }
        }

        synchronized void disconnect() {
            try (Socket closing = socket) {
                socket = null;
            } catch (IOException error) {
                System.err.println("A Redis connection was not closed: " + error);
            }
        }
    }
}
