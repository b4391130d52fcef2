<?php
// Installs or upgrades WordPress's tables, and then lets plugins do the same.
define('WP_INSTALLING', true);
require '/usr/share/wordpress/wp-load.php';
require ABSPATH . 'wp-admin/includes/upgrade.php';

if (is_blog_installed()) {
    wp_upgrade();
} else {
    wp_install('A site on floe', 'admin', 'admin@example.com', false, '', getenv('ADMIN_PASSWORD'));
}
do_action('migrate');
