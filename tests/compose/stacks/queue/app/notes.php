<?php
ini_set('display_errors', 0);
function db() {
    return new PDO('pgsql:host=db', 'postgres', getenv('DB_PASSWORD'), [PDO::ATTR_TIMEOUT => 2]);
}

$role = $_SERVER['REQUEST_URI'] ?? $argv[1];
if ($role == '/health') exit;
if ($role == 'migrate') {
    db()->exec('CREATE TABLE IF NOT EXISTS notes (note text)');
    exit;
}
$redis = new Redis();
$redis->connect('redis', 6379, 2, null, 0, 3);
$redis->auth(getenv('DB_PASSWORD'));
while ($role == 'work') {
    if (!$note = $redis->brpoplpush('queue', 'queue', 1)) continue;
    db()->prepare('INSERT INTO notes VALUES (?)')->execute([$note]);
    $redis->sAdd('done', $note);
    $redis->lRem('queue', $note, 0);
}
if ($note = file_get_contents('php://input')) $redis->lPush('queue', $note);
// A note counts only if both stores have it.
$notes = array_intersect(db()->query('SELECT note FROM notes')->fetchAll(PDO::FETCH_COLUMN), $redis->sMembers('done'));
echo implode("\n", [getenv('APP_SECRET'), 'code-1', ...$notes]);
