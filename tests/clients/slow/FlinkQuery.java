// Runs each argument as a Flink SQL statement, and prints the changelog of the last one.
import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;

public class FlinkQuery {
    public static void main(String[] statements) {
        TableEnvironment flink = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
        flink.getConfig().set("parallelism.default", "1").set("table.local-time-zone", "UTC");
        flink.getConfig().set("table.exec.source.cdc-events-duplicate", "true");
        for (int i = 0; i < statements.length - 1; i++) {
            flink.executeSql(statements[i]);
        }
        flink.executeSql(statements[statements.length - 1]).collect().forEachRemaining(System.out::println);
        System.exit(0);
    }
}
