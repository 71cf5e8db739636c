import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;

/** Submits an endless job with state and checkpoints to the REST port in its argument. */
public final class Count {
    public static void main(String[] arguments) throws Exception {
        var job = StreamExecutionEnvironment.createRemoteEnvironment("127.0.0.1", Integer.parseInt(arguments[0]));
        job.setParallelism(1).enableCheckpointing(2000);
        job.fromSequence(0, Long.MAX_VALUE - 1)
                .map(number -> {
                    Thread.sleep(20);
                    return number;
                })
                .keyBy(number -> number % 10)
                .reduce(Long::sum)
                .sinkTo(new DiscardingSink<>());
        job.executeAsync("count");
    }
}
