package mesoraft;

import java.io.Closeable;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Forwards a port to the server under test. To a client, closing the relay looks like stopping the server. */
public final class Relay implements Closeable {
    static final int SERVER_PORT = Integer.parseInt(System.getenv("SERVER_PORT"));

    private final ServerSocket listener;
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
    private final Thread acceptor;

    public Relay(int port) throws IOException {
        listener = new ServerSocket(port, 1000, InetAddress.getLoopbackAddress());
        acceptor = spawn(this::accept);
    }

    private void accept() {
        try {
            while (true) {
                Socket client = listener.accept();
                sockets.add(client);
                Socket server = new Socket(InetAddress.getLoopbackAddress(), SERVER_PORT);
                spawn(() -> copy(client, server, false));
                spawn(() -> copy(server, client, true));
            }
        } catch (IOException error) {
            if (!listener.isClosed()) {
                throw new UncheckedIOException(error);
            }
        }
    }

    private void copy(Socket from, Socket to, boolean fromServer) {
        try {
            to.setTcpNoDelay(true);
            from.getInputStream().transferTo(to.getOutputStream());
            if (!fromServer) {
                // The sender of a four-letter word closes its half and then reads the response.
                to.shutdownOutput();
                return;
            }
        } catch (IOException broken) {
            // Passed on by closing both sides.
        }
        disconnect(from);
        disconnect(to);
    }

    private void disconnect(Socket socket) {
        sockets.remove(socket);
        try {
            socket.close();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Breaks every connection and keeps listening. */
    public void disconnectAll() {
        sockets.forEach(this::disconnect);
    }

    @Override
    public void close() {
        try {
            listener.close();
            acceptor.join();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
        disconnectAll();
    }

    private static Thread spawn(Runnable work) {
        Thread thread = new Thread(work, "relay");
        thread.setDaemon(true);
        thread.start();
        return thread;
    }
}
