<?php
add_action('wp_footer', fn() => print 'footer-1');
