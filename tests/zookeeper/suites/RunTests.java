package mesoraft;

import java.io.FileWriter;
import java.io.PrintWriter;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs the classes or JUnit ids in its arguments, and writes a line for each test to the file RESULTS. */
public final class RunTests {
    public static void main(String[] selectors) throws Exception {
        System.setProperty("zookeeper.serverCnxnFactory", RelayFactory.class.getName());
        System.setProperty("build.test.dir", System.getProperty("java.io.tmpdir"));
        var request = LauncherDiscoveryRequestBuilder.request()
                .configurationParameter("junit.jupiter.execution.timeout.default", "180s")
                .configurationParameter("junit.jupiter.execution.timeout.thread.mode.default", "SEPARATE_THREAD");
        for (String selector : selectors) {
            request.selectors(selector.startsWith("[")
                    ? DiscoverySelectors.selectUniqueId(selector)
                    : DiscoverySelectors.selectClass(selector));
        }
        var results = new PrintWriter(new FileWriter(System.getenv("RESULTS")), true);
        LauncherFactory.create().execute(request.build(), new TestExecutionListener() {
            @Override
            public void executionSkipped(TestIdentifier test, String reason) {
                write("skipped", test, reason);
            }

            @Override
            public void executionFinished(TestIdentifier test, TestExecutionResult result) {
                if (result.getThrowable().isPresent()) {
                    Throwable error = result.getThrowable().get();
                    System.err.println("FAILED " + test.getUniqueId());
                    error.printStackTrace();
                    write("failed", test, error.toString());
                } else if (test.isTest()) {
                    write("passed", test, "");
                }
            }

            private void write(String outcome, TestIdentifier test, String reason) {
                results.println(outcome + "\t" + test.getUniqueId() + "\t" + reason.replaceAll("\\s+", " "));
            }
        });
        // Some tests leave threads behind.
        System.exit(0);
    }
}
