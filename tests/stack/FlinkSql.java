// Runs Flink SQL for a test, with the protocol of service.py.
//
// ["execute", SESSION, STATEMENT] runs a statement. A SELECT starts the session's job.
// ["read", SESSION] returns the rows that the job's changelog adds up to.
// ["stop", SESSION] cancels the job, and forgets the session with its state.
//
// Any failure, also that of a job, ends the process with its stack trace.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.api.TableResult;
import org.apache.flink.types.Row;
import org.apache.flink.types.RowKind;

public class FlinkSql {
    /** SET is a command of Flink's SQL client, which a TableEnvironment does not take. */
    private static final Pattern SET = Pattern.compile("SET '(.+)' = '(.+)'");
    private static final Map<String, String> SETTINGS = Map.of(
            "parallelism.default", "1",
            "rest.address", "127.0.0.1",
            "rest.bind-address", "127.0.0.1",
            "rest.bind-port", "0",
            "jobmanager.rpc.address", "127.0.0.1",
            "jobmanager.bind-host", "127.0.0.1",
            "taskmanager.host", "127.0.0.1",
            "taskmanager.bind-host", "127.0.0.1",
            // The default of 10 seconds is too short for a busy machine.
            "pekko.ask.timeout", "5 min",
            "heartbeat.timeout", "5 min");

    private final TableEnvironment tables =
            TableEnvironment.create(Configuration.fromMap(SETTINGS));
    private final List<Map<String, String>> rows = new ArrayList<>();
    private TableResult job;
    private volatile boolean isStopped;

    public static void main(String[] arguments) throws Exception {
        Thread.currentThread().setUncaughtExceptionHandler(FlinkSql::fail);
        var json = new ObjectMapper();
        var sessions = new HashMap<String, FlinkSql>();
        var input = new BufferedReader(new InputStreamReader(System.in));
        System.out.println("{}");
        for (String line; (line = input.readLine()) != null; ) {
            String[] command = json.readValue(line, String[].class);
            FlinkSql session = sessions.computeIfAbsent(command[1], name -> new FlinkSql());
            Object response = null;
            switch (command[0]) {
                case "execute" -> session.execute(command[2]);
                case "read" -> response = session.read();
                case "stop" -> sessions.remove(command[1]).stop();
                default -> throw new IllegalArgumentException(line);
            }
            System.out.println(json.writeValueAsString(response));
        }
        Runtime.getRuntime().halt(0);
    }

    private static void fail(Thread thread, Throwable failure) {
        failure.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private void execute(String statement) {
        var setting = SET.matcher(statement);
        if (setting.matches()) {
            tables.getConfig().set(setting.group(1), setting.group(2));
            return;
        }
        TableResult result = tables.executeSql(statement);
        if (result.getJobClient().isPresent()) {
            job = result;
            var reader = new Thread(() -> result.collect().forEachRemaining(this::apply));
            reader.setUncaughtExceptionHandler((thread, failure) -> {
                if (!isStopped) {
                    fail(thread, failure);
                }
            });
            reader.start();
        }
    }

    /** Ignores keys, as an aggregate does: a row that is inserted twice counts twice. */
    private synchronized void apply(Row change) {
        var row = new HashMap<String, String>();
        for (String name : change.getFieldNames(true)) {
            Object value = change.getField(name);
            row.put(name, value == null ? null : value.toString());
        }
        if (change.getKind() == RowKind.INSERT || change.getKind() == RowKind.UPDATE_AFTER) {
            rows.add(row);
        } else if (!rows.remove(row)) {
            throw new IllegalStateException("Flink retracts a row that it does not have: " + row);
        }
    }

    private synchronized List<Map<String, String>> read() {
        return List.copyOf(rows);
    }

    private void stop() throws Exception {
        isStopped = true;
        job.getJobClient().orElseThrow().cancel().get();
    }
}
