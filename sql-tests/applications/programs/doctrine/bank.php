<?php
require 'Doctrine/ORM/autoload.php';
require 'Symfony/Component/Cache/autoload.php';

use Doctrine\DBAL\{Exception\RetryableException, LockMode};
use Doctrine\ORM\{EntityManager, Mapping as ORM, OptimisticLockException, ORMSetup};
use Doctrine\ORM\Tools\{Pagination\Paginator, SchemaTool};

#[ORM\Entity, ORM\InheritanceType('JOINED'), ORM\DiscriminatorMap(['plain' => Account::class, 'savings' => Savings::class])]
class Account
{
    #[ORM\Id, ORM\Column, ORM\GeneratedValue] public int $id;
    #[ORM\Column(options: ['default' => 0])] public int $balance = 0;
    #[ORM\Column(type: 'json', options: ['jsonb' => true])] public array $labels = ['new'];
    #[ORM\Column(type: 'integer'), ORM\Version] public int $version;
    #[ORM\OneToMany('account', Booking::class)] public $bookings;

    public function __construct(#[ORM\Column(length: 40, unique: true)] public string $owner) {}
}

#[ORM\Entity]
class Savings extends Account
{
    #[ORM\Column(type: 'decimal', precision: 5, scale: 2)] public string $rate = '1.25';
}

#[ORM\Entity]
class Booking
{
    #[ORM\Id, ORM\Column, ORM\GeneratedValue('IDENTITY')] public int $id;

    public function __construct(
        #[ORM\ManyToOne(inversedBy: 'bookings'), ORM\JoinColumn(onDelete: 'CASCADE')] public Account $account,
        #[ORM\Column] public DateTimeImmutable $made = new DateTimeImmutable(),
    ) {}
}

function expect($wanted, $actual)
{
    $wanted === $actual or throw new Exception('wanted ' . json_encode($wanted) . ', got ' . json_encode($actual));
}

function migrate(EntityManager $manager)
{
    $entities = array_map($manager->getClassMetadata(...), [Account::class, Savings::class, Booking::class]);
    $tool = new SchemaTool($manager);
    $manager->wrapInTransaction(fn () => $tool->updateSchema($entities));
    expect([], $tool->getUpdateSchemaSql($entities));
}

function open(EntityManager $manager)
{
    $manager->persist(new Savings('Ada'));
    $manager->persist(new Savings('Bob'));
    $manager->flush();
}

function book(EntityManager $manager, int $user)
{
    for ($booked = 0; $booked < 10;) {
        $manager = EntityManager::create($manager->getConnection(), $manager->getConfiguration());
        try {
            $manager->wrapInTransaction(function ($manager) use ($user) {
                foreach ([1 => -1, 2 => 1] as $id => $amount) {
                    $account = $manager->find(Savings::class, $id, $user % 2 ? LockMode::PESSIMISTIC_WRITE : null);
                    $account->balance += $amount;
                    $manager->flush();
                    $manager->persist(new Booking($account));
                }
            });
            $booked++;
        } catch (OptimisticLockException | RetryableException) {
            usleep(random_int(0, 50000));
        }
    }
}

function report(EntityManager $manager)
{
    $page = new Paginator($manager->createQuery("SELECT a, b FROM Account a JOIN a.bookings b
        WHERE b.made > DATE_SUB(CURRENT_TIMESTAMP(), 2, 'day') ORDER BY a.owner DESC")->setMaxResults(1));
    expect(2, count($page));
    expect([['Bob', 40]], array_map(fn ($account) => [$account->owner, count($account->bookings)], [...$page]));
    // A bulk change of joined tables goes through a temporary table.
    expect(1, $manager->createQuery('DELETE Savings s WHERE s.balance < 0')->execute());
    expect(40, $manager->getRepository(Booking::class)->count([]));
    (new SchemaTool($manager))->dropDatabase();
    expect([], $manager->getConnection()->createSchemaManager()->listTableNames());
}

$configuration = ORMSetup::createAttributeMetadataConfiguration([], true, getcwd());
$argv[1](EntityManager::create(['url' => getenv('DATABASE_URL')], $configuration), ...array_slice($argv, 2));
