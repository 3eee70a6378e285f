import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.concurrent.Executors;

/** The HTTP server of the Java samples. */
public class Serving {
    static final int TIMEOUT_SECONDS = 1;
    private static final int BACKLOG = 256;
    private static final int GRACE_SECONDS = 3;

    interface Handler {
        void write() throws Exception;
    }

    static void serve(Handler handler) throws IOException {
        int port = Integer.parseInt(System.getenv("PORT"));
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), BACKLOG);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/data", exchange -> {
            int status = 201;
            try {
                handler.write();
            } catch (Exception error) {
                System.err.println(error);
                status = 503;
            }
            exchange.sendResponseHeaders(status, -1);
            exchange.close();
        });
        Runtime.getRuntime().addShutdownHook(new Thread(() -> server.stop(GRACE_SECONDS)));
        server.start();
    }
}
