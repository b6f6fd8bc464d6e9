import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.DataInputStream;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends records at a constant rate with Kafka's producer, and reads them with its consumer.
 *
 * <p>The arguments are NAME=VALUE, with the prefixes "producer." and "consumer." for the settings of the clients. The input is the
 * number of values and each value with its length, and after the output "ready" a byte that starts the load. The output has one line
 * for each event (see event.rs), with times in nanoseconds since that byte.
 */
public class JavaLoad {
    /** The id of the run and the scheduled send time, at the start of each value. */
    static final int STAMP_BYTES = 12;
    /** Shorter sleeps would cost more CPU time than the clients need. */
    static final long SLEEP_NS_MIN = 100_000;
    static final long ARRIVAL_TIMEOUT_NS = 1_000_000_000;
    static final Duration POLL_TIMEOUT = Duration.ofMillis(100);
    static final PrintStream OUT = new PrintStream(new BufferedOutputStream(new FileOutputStream(FileDescriptor.out)));
    static final AtomicLong IN_TRANSIT = new AtomicLong();
    static volatile long startNs;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exit("failed " + error));
        Properties load = settings(arguments, "");
        String topic = load.getProperty("topic");
        int runId = Integer.parseUnsignedInt(load.getProperty("run"));
        var input = new DataInputStream(new BufferedInputStream(System.in));
        byte[][] values = new byte[input.readInt()][];
        for (int index = 0; index < values.length; index++) {
            values[index] = input.readNBytes(input.readInt());
        }
        var producer = new KafkaProducer<>(settings(arguments, "producer."), new ByteArraySerializer(), new ByteArraySerializer());
        var partitions = producer.partitionsFor(topic).stream().map(info -> new TopicPartition(topic, info.partition())).toList();
        Properties consumerSettings = settings(arguments, "consumer.");
        Map<MetricName, ? extends Metric> consumerMetrics = Map.of();
        if (!consumerSettings.isEmpty()) {
            var consumer = new KafkaConsumer<>(consumerSettings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            if (consumerSettings.containsKey("group.id")) {
                consumer.subscribe(List.of(topic));
            } else {
                consumer.assign(partitions);
            }
            while (consumer.assignment().size() < partitions.size()) {
                consumer.poll(POLL_TIMEOUT);
            }
            partitions.forEach(consumer::position);
            consumerMetrics = consumer.metrics();
            new Thread(() -> consume(consumer, runId)).start();
        }
        OUT.println("ready");
        OUT.flush();
        input.readByte();
        startNs = System.nanoTime();
        new Thread(() -> exitWithParent(input)).start();

        double intervalNs = 1e9 / Double.parseDouble(load.getProperty("rate"));
        long warmupRecords = (long) Math.ceil(Long.parseLong(load.getProperty("warmup_ns")) / intervalNs);
        long records = (long) Math.ceil(Long.parseLong(load.getProperty("end_ns")) / intervalNs);
        long produces = 0;
        long fetches = 0;
        for (long number = 0; number < records; number++) {
            if (number == warmupRecords) {
                produces = total(producer.metrics(), "producer-metrics", "request-total");
                fetches = total(consumerMetrics, "consumer-fetch-manager-metrics", "fetch-total");
            }
            send(producer, topic, values[(int) (number % values.length)].clone(), runId, (long) (number * intervalNs));
        }
        produces = total(producer.metrics(), "producer-metrics", "request-total") - produces;
        fetches = total(consumerMetrics, "consumer-fetch-manager-metrics", "fetch-total") - fetches;
        producer.flush();
        long deadlineNs = now() + ARRIVAL_TIMEOUT_NS;
        while (!consumerSettings.isEmpty() && IN_TRANSIT.get() > 0 && now() < deadlineNs) {
            Thread.sleep(1);
        }
        exit("finished " + produces + " " + fetches);
    }

    static void send(KafkaProducer<byte[], byte[]> producer, String topic, byte[] value, int runId, long scheduledNs) {
        for (long leftNs = scheduledNs - now(); leftNs > 0; leftNs = scheduledNs - now()) {
            LockSupport.parkNanos(Math.max(leftNs, SLEEP_NS_MIN));
        }
        ByteBuffer.wrap(value).putInt(runId).putLong(scheduledNs);
        long sentNs = now();
        IN_TRANSIT.incrementAndGet();
        producer.send(new ProducerRecord<>(topic, value), (metadata, error) -> {
            if (error != null) {
                exit("failed " + error);
            }
            OUT.println("acked " + scheduledNs + " " + sentNs + " " + now() + " " + value.length);
        });
    }

    static void consume(KafkaConsumer<byte[], byte[]> consumer, int runId) {
        while (true) {
            var records = consumer.poll(POLL_TIMEOUT);
            long atNs = now();
            for (var record : records) {
                var value = ByteBuffer.wrap(record.value() == null ? new byte[0] : record.value());
                if (value.limit() >= STAMP_BYTES && value.getInt() == runId) {
                    OUT.println("consumed " + value.getLong() + " " + atNs + " " + value.limit());
                    IN_TRANSIT.decrementAndGet();
                }
            }
        }
    }

    static long now() {
        return System.nanoTime() - startNs;
    }

    static long total(Map<MetricName, ? extends Metric> metrics, String group, String name) {
        for (Metric metric : metrics.values()) {
            if (metric.metricName().name().equals(name) && metric.metricName().group().equals(group)) {
                return ((Number) metric.metricValue()).longValue();
            }
        }
        return 0;
    }

    static Properties settings(String[] arguments, String prefix) {
        var settings = new Properties();
        for (String argument : arguments) {
            if (argument.startsWith(prefix)) {
                String[] parts = argument.substring(prefix.length()).split("=", 2);
                settings.put(parts[0], parts[1]);
            }
        }
        return settings;
    }

    static void exitWithParent(DataInputStream input) {
        try {
            input.read();
        } catch (IOException error) {
            exit("failed " + error);
        }
        exit("failed its input was closed");
    }

    static void exit(String event) {
        synchronized (OUT) {
            OUT.println(event);
            OUT.flush();
            Runtime.getRuntime().halt(0);
        }
    }
}
