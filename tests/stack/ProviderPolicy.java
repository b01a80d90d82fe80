import java.util.Map;
import org.apache.kafka.common.errors.InvalidRequestException;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Imitates the rules of hosted Kafka services. A word in the topic's name selects a rule. */
public final class ProviderPolicy implements CreateTopicPolicy {
    private static final long RETENTION_MAX_MS = 30L * 24 * 60 * 60 * 1000;
    private static final String CONFIGURABLE =
        "cleanup\\.policy|compression\\.type|max\\.message\\.bytes"
            + "|(message\\.timestamp|retention)\\..*";

    @Override
    public void validate(RequestMetadata request) {
        String topic = request.topic();
        if (topic.contains("crowded")) {
            throw new InvalidRequestException("Quota exceeded for maximum number of partitions");
        }
        for (String key : request.configs().keySet()) {
            if (topic.contains("serverless") && !key.matches(CONFIGURABLE)) {
                throw new PolicyViolationException(key + " is not configurable");
            }
        }
        long retentionMs = Long.parseLong(request.configs().getOrDefault("retention.ms", "0"));
        if (topic.contains("capped") && (retentionMs < 0 || retentionMs > RETENTION_MAX_MS)) {
            throw new PolicyViolationException("retention.ms may be 30 days at most");
        }
    }

    @Override
    public void configure(Map<String, ?> settings) {}

    @Override
    public void close() {}
}
