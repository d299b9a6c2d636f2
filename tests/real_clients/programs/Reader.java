import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;

/** Prints a key twice a second, with one client for its whole life. The arguments are endpoints. */
public class Reader {
    public static void main(String[] endpoints) throws Exception {
        ClientBuilder builder = Client.builder().endpoints(endpoints)
                .sslContext(tls -> tls.trustManager(new File("ca.pem"))
                        .keyManager(new File("java.pem"), new File("java-key.pem")));
        Path password = Path.of("java-password");
        if (Files.exists(password)) {
            builder.user(bytes("java")).password(bytes(Files.readString(password).strip()));
        }
        Client etcd = builder.build();
        while (true) {
            try {
                var answer = etcd.getKVClient().get(bytes("/app/word")).get(5, TimeUnit.SECONDS);
                System.out.println(answer.getKvs().get(0).getValue());
            } catch (Exception error) {
                System.out.println(error);
            }
            Thread.sleep(500);
        }
    }

    static ByteSequence bytes(String text) {
        return ByteSequence.from(text.getBytes());
    }
}
