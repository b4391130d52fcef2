<?php
ini_set('display_errors', 0);
is_dir('uploads') || mkdir('uploads');
if ($note = file_get_contents('php://input')) file_put_contents("uploads/$note", $note);
echo implode("\n", [getenv('APP_SECRET'), 'code-1', ...array_map('file_get_contents', glob('uploads/*'))]);
