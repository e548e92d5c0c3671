// Deletes a Kafka topic. The arguments are the broker's address and the topic.
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;

public class DeleteTopic {
    public static void main(String[] args) throws Exception {
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", args[0]))) {
            admin.deleteTopics(List.of(args[1])).all().get();
        }
    }
}
