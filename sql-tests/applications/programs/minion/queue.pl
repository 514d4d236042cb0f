use Mojo::Base -strict, -signatures;
use List::Util 'sum';
use Minion;

my $minion = Minion->new(Pg => $ENV{DATABASE_URL})->backoff(sub {0});
my $pg     = $minion->backend->pg;
$minion->add_task(record => sub ($job, $number) {
  die "the first attempt fails\n" if $number % 10 == 1 && !$job->retries;
  $job->note(number => $number);
  $pg->db->insert(done => {job => $job->id});
});

sub expect ($subject, $wanted, $actual) { $wanted == $actual or die "$subject: wanted $wanted, got $actual\n" }

sub enqueue {
  $pg->db->query('CREATE TABLE done (job bigint)');
  my @jobs = map { $minion->enqueue(record => [$_], {priority => $_ % 3, attempts => 2, expire => 3600}) } 1 .. 60;
  $minion->enqueue(record => [0], {parents => [@jobs[1 .. 9]]});
}

sub work {
  my $worker = $minion->worker->register;
  $minion->lock('two of four', 3600, {limit => 2});
  while (my $job = $worker->dequeue(0.5)) {
    my $error = $job->execute;
    $error ? $job->fail($error) : $job->finish;
  }
  $worker->unregister;
}

sub inspect {
  expect 'finished', 61, $minion->stats->{finished_jobs};
  expect 'locks',    2,  $minion->stats->{active_locks};
  expect 'noted',    61, $minion->jobs({notes => ['number']})->total;
  expect 'history',  61, sum map { $_->{finished_jobs} } $minion->history->{daily}->@*;
  $minion->remove_after(0)->repair;
  expect 'kept', 0, $minion->jobs->total;
  $minion->reset({all => 1});
  $pg->migrations->migrate(0);
}

main->can($ARGV[0])->();
