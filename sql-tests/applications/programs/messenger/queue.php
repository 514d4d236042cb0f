<?php
require 'Doctrine/DBAL/autoload.php';
require 'Symfony/Component/Lock/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Doctrine/autoload.php';

use Symfony\Component\Lock\{LockFactory, Store\DoctrineDbalPostgreSqlStore};
use Symfony\Component\Messenger\Bridge\Doctrine\Transport\PostgreSqlConnection;

$database = Doctrine\DBAL\DriverManager::getConnection(['url' => getenv('DATABASE_URL')]);
$queue = new PostgreSqlConnection(PostgreSqlConnection::buildConfiguration('doctrine://default'), $database);

if ($argv[1] === 'send') {
    // The second call compares the schema with the database's.
    $queue->setup();
    $queue->setup();
    $database->executeStatement('CREATE TABLE total AS SELECT 0 AS sum');
    foreach (range(1, 100) as $number) {
        $queue->send((string) $number, []);
    }
    exit;
}

$lock = (new LockFactory(new DoctrineDbalPostgreSqlStore($database)))->createLock('total');
while ($message = $queue->get()) {
    $lock->acquire(true);
    $database->executeStatement('UPDATE total SET sum = ?', [$database->fetchOne('TABLE total') + $message['body']]);
    $lock->release();
    $queue->ack($message['id']);
}
