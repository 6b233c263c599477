import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/**
 * Java's own HttpClient as a client, over HTTP_1_1 or HTTP_2 as its first argument says. With `ask` as the second one it
 * asks before it sends a body. What it reads and writes is described in `kvnode/tests/it/clients.rs`.
 */
class WithJava {
    public static void main(String[] arguments) throws Exception {
        HttpClient client = HttpClient.newBuilder()
                .version(HttpClient.Version.valueOf(arguments[0]))
                .sslContext(trusting(Path.of(System.getenv("KV_CA"))))
                .build();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] told = line.split(" ");
            Path body = told[2].equals("-") ? null : Path.of(told[2]);
            HttpRequest request = HttpRequest.newBuilder(URI.create(System.getenv("KV_URL") + told[1]))
                    .header("authorization", "Bearer " + System.getenv("KV_TOKEN"))
                    .timeout(Duration.ofSeconds(30))
                    .expectContinue(body != null && arguments.length > 1)
                    .method(told[0], body == null ? BodyPublishers.noBody() : BodyPublishers.ofFile(body))
                    .build();
            HttpResponse<Path> got = client.send(request, BodyHandlers.ofFile(Path.of(told[3])));
            String version = got.version() == HttpClient.Version.HTTP_2 ? "2" : "1.1";
            System.out.println(got.statusCode() + " " + version + " " + got.headers().firstValue("etag").orElse(""));
        }
    }

    private static SSLContext trusting(Path authority) throws Exception {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (var pem = Files.newInputStream(authority)) {
            store.setCertificateEntry("kvstore", CertificateFactory.getInstance("X.509").generateCertificate(pem));
        }
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }
}
