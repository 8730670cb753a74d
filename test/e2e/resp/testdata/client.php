<?php
$plain = new Redis();
$plain->connect($argv[1], (int) $argv[2]);
$cluster = new RedisCluster(null, ["$argv[1]:$argv[2]"]);
echo implode(",", $plain->rawCommand("CL.THROTTLE", "php-plain", 15, 30, 60)), "\n";
echo implode(",", $plain->multi()->rawCommand("CL.THROTTLE", "php-multi", 15, 30, 60)->exec()[0]), "\n";
for ($i = 0; $i < 10; $i++) {
    echo implode(",", $cluster->rawCommand("php-$i", "CL.THROTTLE", "php-$i", 15, 30, 60)), "\n";
}
