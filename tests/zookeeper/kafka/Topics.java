import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.Set;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** For each name on standard input: creates that topic, deletes another, and verifies all topics so far. */
public final class Topics {
    private static final String RETENTION = "123456789";

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> broker = Map.of("bootstrap.servers", arguments[0]);
        List<String> topics = new ArrayList<>();
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            String name = input.nextLine();
            try (var admin = Admin.create(broker);
                    var producer = new KafkaProducer<>(broker, new StringSerializer(), new StringSerializer());
                    var consumer = new KafkaConsumer<>(broker, new StringDeserializer(), new StringDeserializer())) {
                var kept = new NewTopic(name, 1, (short) 1).configs(Map.of("retention.ms", RETENTION));
                admin.createTopics(List.of(kept, new NewTopic(name + "-deleted", 2, (short) 1))).all().get();
                admin.deleteTopics(List.of(name + "-deleted")).all().get();
                topics.add(name);
                expect(Set.copyOf(topics), admin.listTopics().names().get());
                for (String topic : topics) {
                    var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
                    var settings = admin.describeConfigs(List.of(resource)).all().get().get(resource);
                    expect(RETENTION, settings.get("retention.ms").value());
                    producer.send(new ProducerRecord<>(topic, name)).get();
                    consumer.assign(List.of(new TopicPartition(topic, 0)));
                    consumer.seekToBeginning(consumer.assignment());
                    List<String> records = new ArrayList<>();
                    while (!records.contains(name)) {
                        consumer.poll(Duration.ofSeconds(1)).forEach(record -> records.add(record.value()));
                    }
                    expect(topics.subList(topics.indexOf(topic), topics.size()), records);
                }
            }
            System.out.println("verified " + name);
        }
    }

    private static void expect(Object expected, Object actual) {
        if (!expected.equals(actual)) {
            throw new AssertionError("expected " + expected + ", got " + actual);
        }
    }
}
