<?php
// Checks Predis against `evenkeel up --sentinel`: freezes the master, and then kills its successor.
//
// Arguments: SENTINEL_PORT:REDIS_PORT:PROCESS_ID of each node.

require 'Predis/Autoloader.php';
Predis\Autoloader::register();

// Predis 1.1 uses features that PHP 8 has deprecated.
error_reporting(E_ALL & ~E_DEPRECATED);

$sentinelPorts = [];
$processIds = [];
foreach (array_slice($argv, 1) as $node) {
    [$sentinelPort, $redisPort, $processId] = array_map('intval', explode(':', $node));
    $sentinelPorts[$redisPort] = $sentinelPort;
    $processIds[$redisPort] = $processId;
}

register_shutdown_function(fn () => array_map(fn ($id) => posix_kill($id, SIGCONT), $processIds));
pcntl_async_signals(true);
foreach ([SIGHUP, SIGINT, SIGTERM] as $signal) {
    pcntl_signal($signal, fn () => exit(1));
}

function sentinel($port)
{
    return ['host' => '127.0.0.1', 'port' => $port, 'timeout' => 0.5, 'read_write_timeout' => 0.5];
}

function connect($sentinelPorts)
{
    $client = new Predis\Client(array_map('sentinel', array_values($sentinelPorts)), [
        'replication' => 'sentinel',
        'service' => 'mymaster',
        'parameters' => ['timeout' => 1, 'read_write_timeout' => 2],
    ]);
    $client->getConnection()->setRetryLimit(0);
    return $client;
}

function eventually($condition, $action)
{
    $deadline = microtime(true) + 60;
    $lastError = 'none';
    while (microtime(true) < $deadline) {
        try {
            if ($result = $action()) {
                return $result;
            }
        } catch (Predis\PredisException $error) {
            $lastError = $error->getMessage();
        }
        usleep(50_000);
    }
    throw new RuntimeException("timed out waiting until $condition; last error: $lastError");
}

// Returns the Redis port of the master, once all sentinels name it and list the other nodes.
function agreedMaster($sentinelPorts)
{
    return eventually('the sentinels agree', function () use ($sentinelPorts) {
        $named = [];
        foreach ($sentinelPorts as $port) {
            $sentinel = new Predis\Client(sentinel($port));
            if (count($sentinel->sentinel('slaves', 'mymaster')) !== count($sentinelPorts) - 1) {
                return null;
            }
            $named[] = (int) ($sentinel->sentinel('get-master-addr-by-name', 'mymaster')[1] ?? 0);
        }
        return count(array_unique($named)) === 1 ? $named[0] : null;
    });
}

function portOf($client)
{
    return (int) $client->getConnection()->getCurrent()->getParameters()->port;
}

function expectWorkWithout($failedPort, &$client, $sentinelPorts)
{
    $value = "without $failedPort";
    eventually("the client works $value", function () use ($failedPort, &$client, $sentinelPorts, $value) {
        try {
            $client->set('greeting', $value);
            return $client->get('greeting') === $value && portOf($client) !== $failedPort;
        } catch (Predis\ClientException $error) {
            // A client never returns to a sentinel that has failed once.
            $client = connect($sentinelPorts);
            throw $error;
        }
    });
}

// The master is also the first sentinel, so the client has to replace both.
$first = agreedMaster($sentinelPorts);
$sentinelPorts = [$first => $sentinelPorts[$first]] + $sentinelPorts;

// Predis sends reads to a replica until the first write, and checks the `ROLE` of each node.
$client = connect($sentinelPorts);
eventually('a replica answers', fn () => $client->get('absent') === null && portOf($client) !== $first);
eventually('the master answers', fn () => $client->set('greeting', 'hello') && portOf($client) === $first);

posix_kill($processIds[$first], SIGSTOP);
expectWorkWithout($first, $client, $sentinelPorts);
posix_kill($processIds[$first], SIGCONT);

$second = agreedMaster($sentinelPorts);
posix_kill($processIds[$second], SIGKILL);
unset($processIds[$second]);
expectWorkWithout($second, $client, $sentinelPorts);
echo "all passed\n";
