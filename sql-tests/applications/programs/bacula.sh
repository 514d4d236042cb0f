#!/bin/bash
# Bacula (C++) runs four backups at once, which fill its catalog by COPY under table locks, and restores from it.
. "$(dirname "$0")/../common.sh"
from_debian bacula-common-pgsql bacula-sd bacula-fd bacula-console
debian_files bacula-director bacula-director-pgsql
PATH=$unpacked/usr/sbin:/usr/sbin:$PATH
new_database
watch_errors
expect_error '42P01 table "(delcandidates|temp1?)" does not exist'
step schema sql -f "$unpacked/usr/share/dbconfig-common/data/bacula-director-pgsql/install/pgsql"

mkdir -p volumes data/{a,b,c}
for file in data/{a,b,c}/{1..30}; do echo "$file" >"$file"; done
common="WorkingDirectory = \"$work\"; PidDirectory = \"$work\"; MaximumConcurrentJobs = 10"
peer='Address = 127.0.0.1; Password = secret'
director=$'Director { Name = dir; Password = secret; }\nMessages { Name = log; Director = dir = all; }'
echo "Director { Name = dir; DirPort = $APP_PORT; $peer; }" >console.conf
cat >fd.conf <<END
$director
FileDaemon { Name = fd; FDAddress = 127.0.0.1; FDPort = $((APP_PORT + 1)); $common; }
END
cat >sd.conf <<END
$director
Storage { Name = sd; SDAddress = 127.0.0.1; SDPort = $((APP_PORT + 2)); $common; }
Device { Name = disk; MediaType = File; ArchiveDevice = "$work/volumes"; LabelMedia = yes; RandomAccess = yes
    AutomaticMount = yes; RemovableMedia = no; }
END
cat >dir.conf <<END
Director { Name = dir; DirAddress = 127.0.0.1; DirPort = $APP_PORT; Password = secret; QueryFile = /dev/null; Messages = log; $common; }
Catalog { Name = main; DBName = $PGDATABASE; DBAddress = $PGHOST; DBPort = $PGPORT; User = $PGUSER; }
Client { Name = fd; FDPort = $((APP_PORT + 1)); $peer; Catalog = main; MaximumConcurrentJobs = 4; }
Storage { Name = sd; SDPort = $((APP_PORT + 2)); $peer; Device = disk; MediaType = File; MaximumConcurrentJobs = 4; }
Pool { Name = pool; PoolType = Backup; LabelFormat = volume; }
Messages { Name = log; Catalog = all; Append = "$work/jobs.log" = all; }
FileSet { Name = data; Include { Options { Signature = MD5; }; File = "$work/data"; }; }
JobDefs { Name = usual; Client = fd; Storage = sd; Pool = pool; Messages = log; FileSet = data; MaximumConcurrentJobs = 4; }
Job { Name = save; Type = Backup; Level = Full; Accurate = yes; JobDefs = usual; }
Job { Name = restore; Type = Restore; Where = "$work/restored"; JobDefs = usual; }
END
for part in fd sd dir; do daemon $part bacula-$part -f -c "$work/$part.conf"; done
console() { printf '%s\n' "$@" wait | bconsole -c "$work/console.conf"; }
eventually console version

save() { console 'run job=save yes'; }
step "four full backups" together save
rm data/a/1
echo new >data/b/new
step "an incremental backup" console 'run job=save level=Incremental yes'
step restore console 'restore client=fd current select all done yes'
diff -r data "restored$work/data"
expect "jobs that ended well" 6 "$(sql -c "SELECT count(*) FROM job WHERE jobstatus = 'T'")"
step "browse and prune" console .bvfs_update ".bvfs_lsdirs jobid=4,5 path=$work/data/" ".bvfs_lsfiles jobid=4,5 path=$work/data/a/" \
    'list jobtotals' 'list files jobid=5' 'update stats days=0' 'prune jobs client=fd yes' 'delete jobid=1 yes'
