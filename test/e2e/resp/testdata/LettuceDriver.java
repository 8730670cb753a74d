import io.lettuce.core.*;
import io.lettuce.core.api.async.*;
import io.lettuce.core.cluster.*;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.NestedMultiOutput;
import io.lettuce.core.protocol.*;
import java.time.Duration;
import java.util.*;

/** The driver of libraries_current_test.go for Lettuce. */
class LettuceDriver {
    record Name(String text) implements ProtocolKeyword {
        public byte[] getBytes() { return text.getBytes(); }
        public String toString() { return text; }
    }

    public static void main(String[] args) {
        var client = connect(RedisURI.Builder.redis(args[0], Integer.parseInt(args[1])), args[2]);
        var in = new Scanner(System.in);
        while (in.hasNextLine()) {
            var line = in.nextLine().split(",", 2);
            try {
                System.out.println(send(client, line[0], line[1].split(",")));
            } catch (Exception e) {
                System.out.println("error " + e);
            }
        }
    }

    static BaseRedisAsyncCommands<String, String> connect(RedisURI.Builder uri, String mode) {
        if (mode.equals("standalone")) {
            return RedisClient.create(uri.withPassword(System.getenv("TOKEN").toCharArray()).build()).connect().async();
        }
        var client = RedisClusterClient.create(uri.build());
        if (mode.equals("reloading")) {
            var refresh = ClusterTopologyRefreshOptions.builder().enablePeriodicRefresh(Duration.ofSeconds(1)).build();
            client.setOptions(ClusterClientOptions.builder().topologyRefreshOptions(refresh).build());
        }
        return client.connect().async();
    }

    static Object send(BaseRedisAsyncCommands<String, String> client, String how, String[] commands) throws Exception {
        if (how.equals("transaction")) ((RedisAsyncCommands<?, ?>) client).multi();
        var replies = new ArrayList<RedisFuture<List<Object>>>();
        for (var command : commands) {
            var words = command.split(" ");
            var args = new CommandArgs<>(StringCodec.UTF8).addKey(words[1]).addValues(Arrays.copyOfRange(words, 2, words.length));
            var reply = client.dispatch(new Name(words[0]), new NestedMultiOutput<>(StringCodec.UTF8), args);
            if (how.equals("call")) reply.get();
            replies.add(reply);
        }
        if (how.equals("transaction")) ((RedisAsyncCommands<?, ?>) client).exec().get();
        return replies.stream().map(reply -> reply.toCompletableFuture().join()).toList();
    }
}
