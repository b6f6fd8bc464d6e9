import java.io.FileReader;
import java.io.IOException;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * A Kafka Streams application with exactly-once semantics, a repartition topic and a RocksDB state store. It groups numbers by their
 * last digit, and writes `digit count sum` for each. Arguments: the brokers, the input topic, the output topic, the state directory,
 * and optionally a file with further settings.
 */
public class StreamsCounter {
    private static String add(String digit, String number, String total) {
        String[] parts = total.split(" ");
        return (Long.parseLong(parts[0]) + 1) + " " + (Long.parseLong(parts[1]) + Long.parseLong(number));
    }

    public static void main(String[] arguments) throws IOException {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", "counter");
        settings.put("state.dir", arguments[3]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        // Without a cache, every input record has one output record.
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("reconnect.backoff.max.ms", 200);
        settings.put("retry.backoff.max.ms", 200);
        if (arguments.length > 4) {
            settings.load(new FileReader(arguments[4]));
        }

        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(arguments[1])
            .groupBy((key, number) -> number.substring(number.length() - 1))
            .aggregate(() -> "0 0", StreamsCounter::add, Materialized.as("totals"))
            .toStream()
            .mapValues((digit, total) -> digit + " " + total)
            .to(arguments[2]);
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, previous) -> {
            System.out.println(state);
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
