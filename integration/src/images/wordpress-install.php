#!/usr/bin/php.default
<?php
// Creates the tables and the user `admin`, and prints that user's password for the REST API.
define('WP_INSTALLING', true);
require '/usr/share/wordpress/wp-load.php';
require ABSPATH . 'wp-admin/includes/upgrade.php';

$site = wp_install('Blog', 'admin', 'admin@example.com', false);
echo WP_Application_Passwords::create_new_application_password($site['user_id'], ['name' => 'tests'])[0];
