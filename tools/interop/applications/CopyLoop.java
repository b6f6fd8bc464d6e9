import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Copies a topic in transactions that include the consumer's offsets, and aborts every fourth one. Arguments: the brokers, the input
 * topic, and the output topic, which also names the group and the transactional id. `copy_loop.py` does the same with librdkafka.
 */
public class CopyLoop {
    public static void main(String[] arguments) {
        String brokers = arguments[0], input = arguments[1], output = arguments[2];
        KafkaProducer<String, String> producer = new KafkaProducer<>(
            Map.of("bootstrap.servers", brokers, "transactional.id", output, "reconnect.backoff.max.ms", 200),
            new StringSerializer(), new StringSerializer());
        // A static member replaces its killed predecessor at once.
        KafkaConsumer<String, String> consumer = new KafkaConsumer<>(
            Map.of("bootstrap.servers", brokers, "group.id", output, "group.instance.id", "only", "auto.offset.reset", "earliest",
                "enable.auto.commit", false, "isolation.level", "read_committed", "max.poll.records", 100,
                "reconnect.backoff.max.ms", 200),
            new StringDeserializer(), new StringDeserializer());
        producer.initTransactions();
        consumer.subscribe(List.of(input));
        for (int count = 1; ; count++) {
            ConsumerRecords<String, String> records;
            do {
                records = consumer.poll(Duration.ofSeconds(1));
            } while (records.isEmpty());
            producer.beginTransaction();
            for (ConsumerRecord<String, String> record : records) {
                producer.send(new ProducerRecord<>(output, record.partition(), null, record.value()));
            }
            producer.flush();
            boolean commits = count % 4 != 0;
            try {
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            } catch (CommitFailedException rebalanced) {
                commits = false;
            }
            if (commits) {
                producer.commitTransaction();
                System.out.println("committed");
            } else {
                producer.abortTransaction();
                for (TopicPartition partition : records.partitions()) {
                    consumer.seek(partition, records.records(partition).get(0).offset());
                }
            }
        }
    }
}
