package mesoraft;

import java.io.File;
import java.util.List;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZKUtil;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/** Empties the server under test whenever a test starts a server on a new data directory. */
public final class Tree {
    private static File directory;
    private static ZooKeeper superuser;
    private static List<String> builtIn;

    public static synchronized void use(File dataDirectory) {
        if (dataDirectory.equals(directory)) {
            return;
        }
        directory = dataDirectory;
        // Sessions of earlier tests may expire meanwhile, and take their nodes along.
        for (int attempt = 1; ; attempt++) {
            try {
                if (empty()) {
                    return;
                }
            } catch (Exception error) {
                error.printStackTrace();
            }
            if (attempt == 10) {
                throw new IllegalStateException("cannot empty the tree");
            }
        }
    }

    private static boolean empty() throws java.io.IOException, InterruptedException, KeeperException {
        if (superuser == null || !superuser.getState().isAlive()) {
            superuser = new ZooKeeper("127.0.0.1:" + Relay.SERVER_PORT, 40_000, event -> {});
            superuser.addAuthInfo("digest", System.getenv("SUPERUSER").getBytes());
        }
        List<String> children = superuser.getChildren("/", false);
        if (builtIn == null) {
            builtIn = children;
        }
        if (!superuser.getACL("/", null).equals(ZooDefs.Ids.OPEN_ACL_UNSAFE)) {
            superuser.setACL("/", ZooDefs.Ids.OPEN_ACL_UNSAFE, -1);
        }
        boolean emptied = true;
        for (String child : children) {
            emptied &= builtIn.contains(child) || ZKUtil.deleteRecursive(superuser, "/" + child, 100);
        }
        return emptied;
    }
}
