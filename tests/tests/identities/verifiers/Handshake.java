import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.util.Arrays;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;

/** Connects to HOST PORT once with each CA file, and prints the file's name with "ok" or the error. */
public final class Handshake {
  private Handshake() {}

  private static SSLContext trusting(String caFile) throws GeneralSecurityException, IOException {
    KeyStore roots = KeyStore.getInstance(KeyStore.getDefaultType());
    roots.load(null, null);
    try (InputStream text = new FileInputStream(caFile)) {
      for (Certificate root : CertificateFactory.getInstance("X.509").generateCertificates(text)) {
        roots.setCertificateEntry("root" + roots.size(), root);
      }
    }
    TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(roots);
    SSLContext context = SSLContext.getInstance("TLS");
    context.init(null, trust.getTrustManagers(), null);
    return context;
  }

  private static void handshake(String host, int port, String caFile) throws GeneralSecurityException, IOException {
    try (SSLSocket socket = (SSLSocket) trusting(caFile).getSocketFactory().createSocket(host, port)) {
      SSLParameters parameters = socket.getSSLParameters();
      parameters.setEndpointIdentificationAlgorithm("HTTPS");
      socket.setSSLParameters(parameters);
      socket.setSoTimeout(30_000);
      socket.startHandshake();
    }
  }

  public static void main(String[] arguments) throws GeneralSecurityException {
    for (String caFile : Arrays.copyOfRange(arguments, 2, arguments.length)) {
      try {
        handshake(arguments[0], Integer.parseInt(arguments[1]), caFile);
        System.out.println(caFile + " ok");
      } catch (IOException error) {
        System.out.println(caFile + " " + error.getMessage());
      }
    }
  }
}
