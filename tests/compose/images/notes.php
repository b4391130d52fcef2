<?php
ini_set('display_errors', 0);
if ($_SERVER['REQUEST_URI'] == '/health') exit;
$note = file_get_contents('php://input');
if (getenv('REDIS_HOST')) {
    $redis = new Redis();
    $redis->connect(getenv('REDIS_HOST'), 6379, 2);
    if ($note) $redis->rPush('notes', $note);
    $notes = $redis->lRange('notes', 0, -1);
} else {
    $db = new PDO(getenv('DATABASE') ?: 'sqlite:/data/notes.db', 'postgres', getenv('DB_PASSWORD'), [PDO::ATTR_TIMEOUT => 2]);
    $db->exec('CREATE TABLE IF NOT EXISTS notes (note text)');
    if ($note) $db->prepare('INSERT INTO notes VALUES (?)')->execute([$note]);
    $notes = $db->query('SELECT note FROM notes')->fetchAll(PDO::FETCH_COLUMN);
}
echo implode("\n", [getenv('APP_SECRET') ?: file_get_contents('/run/secrets/app'), ...$notes]);
