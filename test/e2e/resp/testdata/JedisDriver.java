import java.time.Duration;
import java.util.*;
import redis.clients.jedis.*;

/** The driver of libraries_current_test.go for Jedis. */
class JedisDriver {
    public static void main(String[] args) {
        var client = connect(new HostAndPort(args[0], Integer.parseInt(args[1])), args[2]);
        var in = new Scanner(System.in);
        while (in.hasNextLine()) {
            var line = in.nextLine().split(",", 2);
            var commands = Arrays.stream(line[1].split(",")).map(JedisDriver::parse).toList();
            try {
                System.out.println(send(client, line[0], commands));
            } catch (Exception e) {
                System.out.println("error " + e);
            }
        }
    }

    static UnifiedJedis connect(HostAndPort node, String mode) {
        return switch (mode) {
            case "standalone" -> RedisClient.create("redis://:" + System.getenv("TOKEN") + "@" + node);
            case "cluster" -> RedisClusterClient.create(node);
            default -> RedisClusterClient.builder().nodes(Set.of(node)).topologyRefreshPeriod(Duration.ofSeconds(1)).build();
        };
    }

    static CommandObject<Object> parse(String command) {
        var words = List.of(command.split(" "));
        var args = new CommandArguments(words.get(0)::getBytes).key(words.get(1)).addObjects(words.subList(2, words.size()));
        return new CommandObject<>(args, BuilderFactory.ENCODED_OBJECT);
    }

    static Object send(UnifiedJedis client, String how, List<CommandObject<Object>> commands) {
        if (how.equals("call")) return commands.stream().map(client::executeCommand).toList();
        if (how.equals("transaction")) {
            try (var transaction = client.multi()) {
                commands.forEach(transaction::executeCommand);
                return transaction.exec();
            }
        }
        try (var pipeline = client.pipelined()) {
            var replies = commands.stream().map(pipeline::executeCommand).toList();
            pipeline.sync();
            return replies.stream().map(Response::get).toList();
        }
    }
}
