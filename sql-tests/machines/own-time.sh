# Three machines without a time daemon become a cluster by the guide. Each is stalled, paused, cut off and rebooted, and
# one is replaced.

# The seconds by which each clock is ahead. Machine 4 takes the place of 1, which moves the median forward by minutes.
offsets=([1]=-240 [2]=0 [3]=300 [4]=420)
export KERNEL=systemd.mask=chrony.service

prepare() { # N
    set_wrong_clock "$1" "${offsets[$1]}"
    install_package "$1" "$package"
}

replace() {
    has_no_crash 1
    guest kill 1
    others_serve 1
    machines=(2 3 4)
    follow_section operate/scaling.md 'Replace a machine'
    patiently machines_keep_time
    all_agree
}

use_package "$package" package
guest start 1 2 3
on_each prepare
follow_section operate/production.md 'Three nodes with TLS'
follow_section operate/production.md 'What the further steps need'
follow_section operate/production.md 'Encrypted disks'
# The page's loop ends quietly at a failure.
ls node{1,2,3}/encrypted >/dev/null
patiently machines_keep_time

begin_work
for n in 1 2 3; do
    checked stall $n
    has_wrong_clock $n "${offsets[n]}"
    checked pause $n
    checked cut_off $n
    checked restart_machine $n
    has_wrong_clock $n "${offsets[n]}"
done

guest start 4
prepare 4
checked replace
# The new machine is a full member only if the cluster can now do without another one.
checked cut_off 2
end_work
say "three machines keep their own time and all commits, through pauses, cuts, reboots and a replacement"
