# Sets `prometheus` to the folder of Debian's prometheus and promtool. Drills source this file.
#
# Installing the package would start a daemon, so it is only unpacked, once for each machine.
programs=${XDG_CACHE_HOME:-$HOME/.cache}/meridian/prometheus
if [ ! -x "$programs/usr/bin/prometheus" ]; then
    mkdir -p "$programs.$$"
    (
        cd "$programs.$$"
        download() { apt-get -qq -o APT::Sandbox::User=root download "$1"; }
        download prometheus || { apt-get -qq update && download prometheus; }
        dpkg -x prometheus_*.deb .
        # From Debian 13 on it is a package of its own.
        [ -x usr/bin/promtool ] || { download promtool && dpkg -x promtool_*.deb .; }
        rm ./*.deb
    )
    mv -T "$programs.$$" "$programs" || rm -r "$programs.$$"
fi
prometheus=$programs/usr/bin
