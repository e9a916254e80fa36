import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.options.WatchOption;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Runs one command for each line of input, and prints "ok RESULT" or "error REASON". */
public class Client {
    // Longer than any run, so that a slow machine cannot expire the lease.
    private static final long LEASE_TTL_SECONDS = 3600;
    private static final long TIMEOUT_SECONDS = 10;

    private final io.etcd.jetcd.Client client;
    private final Map<String, String> watched = new ConcurrentHashMap<>();
    private long lease;
    private ByteSequence lockKey;

    Client(String[] endpoints) {
        client = io.etcd.jetcd.Client.builder().endpoints(endpoints).build();
        var fromStart = WatchOption.builder().isPrefix(true).withRevision(1).build();
        client.getWatchClient().watch(bytes("key-"), fromStart, response -> response.getEvents().forEach(event ->
            watched.put(event.getKeyValue().getKey().toString(UTF_8), event.getKeyValue().getValue().toString(UTF_8))));
    }

    public static void main(String[] arguments) throws InterruptedException {
        var client = new Client(arguments[0].split(","));
        for (String line; (line = IO.readln()) != null;) {
            try {
                IO.println("ok " + client.run(line.split(" ")));
            } catch (ExecutionException | TimeoutException error) {
                IO.println("error " + error.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    private String run(String[] words) throws ExecutionException, InterruptedException, TimeoutException {
        var kv = client.getKVClient();
        return switch (words[0]) {
            case "put" -> {
                await(kv.put(bytes(words[1]), bytes(words[2])));
                yield "";
            }
            case "get" -> {
                var found = await(kv.get(bytes(words[1]))).getKvs();
                yield found.isEmpty() ? "" : found.getFirst().getValue().toString(UTF_8);
            }
            case "watched" -> watched.getOrDefault(words[1], "");
            case "lock" -> {
                if (lease == 0) {
                    lease = await(client.getLeaseClient().grant(LEASE_TTL_SECONDS)).getID();
                }
                lockKey = await(client.getLockClient().lock(bytes("lock"), lease)).getKey();
                yield "held";
            }
            case "renew" -> {
                boolean held = await(kv.get(lockKey)).getCount() == 1;
                yield held && await(client.getLeaseClient().keepAliveOnce(lease)).getTTL() > 0 ? "held" : "";
            }
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        };
    }

    private static <T> T await(Future<T> future) throws ExecutionException, InterruptedException, TimeoutException {
        return future.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }
}
