<?php
define('RCUBE_INSTALL_PATH', getenv('ROUNDCUBE'));
define('RCUBE_CONFIG_DIR', getcwd() . '/');
set_include_path(RCUBE_INSTALL_PATH . 'program/lib:' . get_include_path());
require 'Roundcube/bootstrap.php';

function expect($wanted, $actual)
{
    $wanted == $actual or throw new Exception("wanted $wanted, got $actual");
}

$app = rcube::get_instance();
$user = rcube_user::create("user$argv[1]", 'mail.test');
$user->save_prefs(['skin' => 'plain']);
expect('plain', rcube_user::query("user$argv[1]", 'mail.test')->get_prefs()['skin']);

$book = new rcube_contacts($app->get_dbh(), $user->ID);
$cache = new rcube_cache_db(0, 'contacts', 60);
foreach (range(0, 9) as $n) {
    $ids[] = $book->insert(['name' => "Zoë $n", 'email' => "friend$n@mail.test"], true);
    $cache->set('newest', $n);
    $cache->close();
}
$group = $book->create_group('Family')['id'];
expect(4, $book->add_to_group($group, array_slice($ids, 0, 4)));
$book->delete([$ids[0]]);
$book->set_group($group);
expect(3, $book->search('name', 'ZOË')->count);
rcube_cache_db::gc();
