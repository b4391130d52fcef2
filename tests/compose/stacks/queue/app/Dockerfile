FROM notes:1
COPY notes.php .
