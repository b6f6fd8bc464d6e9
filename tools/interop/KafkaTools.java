import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.FileInputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.apache.kafka.common.utils.Exit;

/**
 * Runs several of Kafka's command line tools in one JVM, because starting a JVM takes longer than most tools. Each line of
 * standard input is a command: the main class and its arguments, separated by tabs. After the output of a command, including
 * its errors, follows a line with a NUL character and the exit code. A last argument `<FILE` is the tool's standard
 * input. With `-Dstdout.only=true`, the output omits standard error.
 */
class KafkaTools {
    /** Ends a tool that calls `Exit.exit`. */
    private static class Exited extends Error {
    }

    private static Integer exitCode;

    private static void exit(int code, String message) {
        // Some tools catch every error and exit again. Only the first time counts.
        if (exitCode == null) {
            exitCode = code;
            redirect(OutputStream.nullOutputStream());
        }
        throw new Exited();
    }

    private static void redirect(OutputStream output) {
        PrintStream stream = new PrintStream(output, true, StandardCharsets.UTF_8);
        System.setOut(stream);
        System.setErr(Boolean.getBoolean("stdout.only") ? new PrintStream(OutputStream.nullOutputStream()) : stream);
    }

    private static int run(String[] command) throws Exception {
        exitCode = null;
        int end = command.length;
        if (command[end - 1].startsWith("<")) {
            System.setIn(new FileInputStream(command[--end].substring(1)));
        }
        try {
            Object arguments = Arrays.copyOfRange(command, 1, end);
            Class.forName(command[0]).getMethod("main", String[].class).invoke(null, arguments);
        } catch (InvocationTargetException error) {
            if (exitCode == null) {
                error.getCause().printStackTrace();
                return 1;
            }
        }
        return exitCode == null ? 0 : exitCode;
    }

    public static void main(String[] none) throws Exception {
        PrintStream results = System.out;
        Exit.setExitProcedure(KafkaTools::exit);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            ByteArrayOutputStream output = new ByteArrayOutputStream();
            redirect(output);
            int code = run(line.split("\t"));
            results.write(output.toByteArray());
            results.println("\0" + code);
        }
        results.flush();
        // Some tools leave threads behind.
        Runtime.getRuntime().halt(0);
    }
}
