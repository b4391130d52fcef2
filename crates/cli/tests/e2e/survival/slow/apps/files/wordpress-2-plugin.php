<?php
add_action('migrate', function () {
    global $wpdb;
    maybe_add_column($wpdb->posts, 'votes', "ALTER TABLE $wpdb->posts ADD votes integer NOT NULL DEFAULT 7") || exit(1);
});
add_action('wp_head', fn() => print '<meta name="votes">');
