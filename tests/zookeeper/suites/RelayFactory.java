package mesoraft;

import java.io.IOException;
import java.net.InetSocketAddress;
import org.apache.zookeeper.server.NIOServerCnxnFactory;
import org.apache.zookeeper.server.ServerCnxn;
import org.apache.zookeeper.server.ZooKeeperServer;

/** Opens a relay where ZooKeeper's tests would start their embedded server. */
public final class RelayFactory extends NIOServerCnxnFactory {
    private int port;
    private Relay relay;

    @Override
    public void configure(InetSocketAddress address, int maxConnections, int backlog, boolean secure) {
        port = address.getPort();
    }

    @Override
    public void startup(ZooKeeperServer embedded, boolean start) throws IOException {
        setZooKeeperServer(embedded);
        Tree.use(embedded.getTxnLogFactory().getSnapDir());
        relay = new Relay(port);
    }

    @Override
    public int getLocalPort() {
        return port;
    }

    @Override
    public void closeAll(ServerCnxn.DisconnectReason reason) {
        relay.disconnectAll();
    }

    @Override
    public void shutdown() {
        if (relay != null) {
            relay.close();
        }
    }
}
