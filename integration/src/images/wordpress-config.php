<?php
// The settings of the test image. The database comes from the variables of the official image.
define('DB_HOST', getenv('WORDPRESS_DB_HOST'));
define('DB_NAME', getenv('WORDPRESS_DB_NAME'));
define('DB_USER', getenv('WORDPRESS_DB_USER'));
define('DB_PASSWORD', getenv('WORDPRESS_DB_PASSWORD'));
$table_prefix = 'wp_';

// Links follow the request, because a test reaches the site through any node.
define('WP_HOME', 'http://' . ($_SERVER['HTTP_HOST'] ?? 'localhost'));
define('WP_SITEURL', WP_HOME);
// Elsewhere, application passwords need HTTPS.
define('WP_ENVIRONMENT_TYPE', 'local');

// It makes no requests and sends no mail. Even its installation would request a page, to choose a style of links.
define('DISABLE_WP_CRON', true);
foreach (['pre_http_request' => fn() => new WP_Error('offline'), 'pre_wp_mail' => fn() => false] as $hook => $answer) {
    $GLOBALS['wp_filter'][$hook][10][] = ['function' => $answer, 'accepted_args' => 0];
}

require_once ABSPATH . 'wp-settings.php';
