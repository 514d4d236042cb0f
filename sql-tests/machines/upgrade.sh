# A cluster of the earlier release is set up by its own guide, on chronyd. Its package is upgraded, and it then leaves UTC.

prepare() { # N
    install_package "$1" "$earlier"
    put_package "$1" "$package"
    # The workstation is the only source of time in this network.
    sed 's/^pool [^ ]*/server 10.0.0.254/' deploy/chrony.conf | on "$1" 'cat >/etc/chrony/chrony.conf'
    on "$1" 'mkdir /var/backups/meridian && systemctl restart chrony && systemctl enable --now chrony-wait'
}

upgrade() {
    local n page=operate/upgrades.md
    patiently follow $page 'meridian upgrade check'
    for n in 1 2 3; do
        say "machine $n gets the new package"
        patiently follow $page 'meridian node drain' $n
        follow_on $page 'systemctl stop' $n
        # The page's pattern must match only the new package.
        on $n "rm ${earlier##*/}"
        follow_on $page 'dpkg' $n
        follow_on $page 'systemctl start' $n
        patiently follow $page 'meridian upgrade check' $n
        all_agree
        goes_on list-append
    done
    expect 5 "$(ask 1 'SHOW CLUSTER SETTING version')"
    ask 1 "$(command_of $page 'SET CLUSTER SETTING version')"
    patiently has_version 6
}
has_version() { local n; for n in 1 2 3; do expect "$1" "$(ask $n 'SHOW CLUSTER SETTING version')" || return; done; }

change_source() {
    follow operate/clocks.md 'meridian clock source cluster'
    machines_keep_time
    all_agree
    meridian clock source utc --host 10.0.0.2
    source_is utc
    all_agree
    follow operate/clocks.md 'meridian clock source cluster' 3
    machines_keep_time
}

drop_flags() {
    local n page=operate/load-balancing.md
    for n in 1 2 3; do
        on $n "sed -i '/^clock = /d' /etc/meridian/meridian.toml"
        follow $page 'meridian node drain' $n
        follow_on $page 'systemctl restart' $n
        patiently follow $page 'curl --fail' $n
        on $n 'systemctl -q disable --now chrony chrony-wait'
    done
    # A node that still took UTC into account would now stop serving.
    set_wrong_clock 1 -240
    set_wrong_clock 3 300
    all_agree
}

use_package "$earlier" earlier
guest start 1 2 3
on_each prepare
# The guide's rules name a directory's authority. No login here goes to the directory.
deploy/certs directory ca
cp directory/ca.crt ldap-ca.crt
follow_section operate/production.md 'Certificates and keys'
follow_section operate/production.md 'Configuration'
follow_section operate/production.md 'Start'

use_package "$package" package
begin_work
checked upgrade
source_is utc
# At a shutdown, chronyd has to outlast the drain.
checked restart_machine 2
checked change_source
checked drop_flags
checked pause 2
end_work
say "the earlier release is upgraded, leaves chronyd, and keeps all commits"
