import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * A member of a share group. Arguments: the brokers, the group, the acquire mode, and the topics.
 *
 * The first word of a value is its plan: the acknowledgement type for each delivery, of which the last one repeats. If the last word is
 * `slow`, the lock is renewed first. Each delivery is printed as topic, partition, offset, time, delivery count, whether the broker has
 * confirmed the acknowledgement, and value. Exceptions are printed after the word `error`.
 */
public class ShareWorker {
    private static final Set<String> RENEWED = new HashSet<>();

    public static void main(String[] arguments) {
        KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(
            Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1], "share.acquire.mode", arguments[2],
                "share.acknowledgement.mode", "explicit", "max.poll.records", 50, "fetch.max.wait.ms", 200,
                "reconnect.backoff.max.ms", 200),
            new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(arguments).subList(3, arguments.length));
        while (true) {
            try {
                work(consumer);
            } catch (KafkaException | IllegalStateException error) {
                System.out.println("error " + error);
            }
        }
    }

    private static void work(KafkaShareConsumer<String, String> consumer) {
        ConsumerRecords<String, String> records = consumer.poll(Duration.ofSeconds(1));
        long received = System.currentTimeMillis();
        List<ConsumerRecord<String, String>> handled = new ArrayList<>();
        for (ConsumerRecord<String, String> record : records) {
            if (record.value().endsWith(" slow") && RENEWED.add(record.value())) {
                // A later poll returns the record again.
                consumer.acknowledge(record, AcknowledgeType.RENEW);
                continue;
            }
            String plan = record.value().split(" ")[0];
            int type = plan.charAt(Math.min(record.deliveryCount().get(), plan.length()) - 1) - '0';
            consumer.acknowledge(record, AcknowledgeType.forId((byte) type));
            handled.add(record);
        }
        Set<TopicPartition> confirmed = new HashSet<>();
        try {
            consumer.commitSync(Duration.ofSeconds(10)).forEach((partition, error) -> {
                if (error.isEmpty()) {
                    confirmed.add(partition.topicPartition());
                }
            });
        } finally {
            for (ConsumerRecord<String, String> record : handled) {
                boolean isConfirmed = confirmed.contains(new TopicPartition(record.topic(), record.partition()));
                System.out.println(record.topic() + " " + record.partition() + " " + record.offset() + " " + received + " "
                    + record.deliveryCount().get() + " " + isConfirmed + " " + record.value());
            }
        }
    }
}
