FROM wordpress:6
COPY footer.php wp-content/mu-plugins/
