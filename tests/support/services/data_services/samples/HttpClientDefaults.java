import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;

/** Java's HTTP client with a timeout only for connecting. */
public class HttpClientDefaults extends Serving {
    // begin weak
    static HttpRequest.Builder newRequest(URI uri) {
        return HttpRequest.newBuilder(uri);
    }
    // end weak

    static void charge(HttpClient client) throws Exception {
        URI uri = URI.create("http://127.0.0.1:" + System.getenv("PAYMENTS_PORT") + "/charges");
        HttpRequest request = newRequest(uri).POST(HttpRequest.BodyPublishers.ofString("5")).build();
        int status = client.send(request, HttpResponse.BodyHandlers.discarding()).statusCode(); // calls: POST /charges
        if (status != 201) throw new IOException("the charge got " + status);
    }

    public static void main(String[] arguments) throws Exception {
        HttpClient client = HttpClient.newBuilder().connectTimeout(Duration.ofSeconds(TIMEOUT_SECONDS)).build();
        serve(() -> charge(client));
    }
}
