package org.apache.curator.test;

import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.util.UUID;
import mesoraft.Relay;
import mesoraft.Tree;
import org.apache.zookeeper.PortAssignment;

/** Shadows Curator's embedded server with a relay. */
public class TestingServer implements Closeable {
    private final int port;
    private final File directory;
    private Relay relay;

    public TestingServer() throws IOException {
        this(PortAssignment.unique());
    }

    public TestingServer(int port) throws IOException {
        this(port, true);
    }

    public TestingServer(int port, boolean start) throws IOException {
        this(port, new File(UUID.randomUUID().toString()), start);
    }

    public TestingServer(int port, File directory) throws IOException {
        this(port, directory, true);
    }

    public TestingServer(int port, File directory, boolean start) throws IOException {
        this.port = port;
        this.directory = directory;
        if (start) {
            restart();
        }
    }

    public int getPort() {
        return port;
    }

    public File getTempDirectory() {
        return directory;
    }

    public String getConnectString() {
        return "127.0.0.1:" + port;
    }

    public synchronized void restart() throws IOException {
        stop();
        Tree.use(directory);
        relay = new Relay(port);
    }

    public synchronized void stop() {
        if (relay != null) {
            relay.close();
        }
    }

    @Override
    public void close() {
        stop();
    }
}
