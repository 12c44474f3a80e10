<?php
// Writes with phpredis: `sentinel` or `cluster`. Each write stands for a web request, which makes its own client object
// over persistent connections. A RedisCluster object that is kept doesn't recover from a partition or a rolling restart.

$ports = array_map('intval', explode(',', getenv('PORTS')));

function cluster(array $ports, string $password): RedisCluster
{
    return new RedisCluster(null, array_map(fn ($port) => "127.0.0.1:$port", $ports), 1, 5, true, $password);
}

// phpredis has no client that follows Sentinel: a request asks for the address itself.
function sentinel(array $ports, string $password): Redis
{
    foreach ($ports as $port) {
        try {
            $master = (new RedisSentinel('127.0.0.1', $port, 1, null, 0, 1, $password))->getMasterAddrByName('sihai');
        } catch (RedisException) {
            continue;
        }
        if ($master) {
            $client = new Redis();
            $client->pconnect($master[0], (int) $master[1], 1, null, 0, 5, ['auth' => $password]);
            return $client;
        }
    }
    throw new RedisException('no node names a master');
}

for ($number = 0; $number < 10000; $number++) {
    try {
        $client = $argv[1] === 'cluster' ? cluster($ports, getenv('PASSWORD')) : sentinel($ports, getenv('PASSWORD'));
        if ($client->rPush(getenv('NAME') . ':' . $number % (int) getenv('LISTS'), $number) === false) {
            throw new RedisException((string) $client->getLastError());
        }
        printf("@ %.3f ok %d\n", microtime(true), $number);
    } catch (Exception $error) {
        printf("@ %.3f error %d %s\n", microtime(true), $number, $error->getMessage());
    }
    unset($client);
    usleep(25000);
}
