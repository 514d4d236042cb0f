# Runs commands as they stand in the manual that a package installs. A command that fails, fails the drill.

# Gives the workstation this package's program and manual.
use_package() { # package, folder
    dpkg --extract "$1" "$2"
    program=$folder/$2/usr/bin/meridian
    manual=$folder/$2/usr/share/doc/meridian
    ln -sfn "$manual/deploy" deploy
}

# The first fenced block under a heading.
follow_section() { # page, heading
    local commands
    commands=$(awk -v heading="## $2" '/^## / { here = $0 == heading } here && /^```/ { fences++; next } fences == 1' \
        "$manual/docs/$1")
    [ -n "$commands" ] || { echo "docs/$1 has no commands under '$2'" >&2; return 1; }
    say "$2"
    eval "$commands" >>page.log
}

# The first indented command that begins so, for machine N and without its comment.
command_of() { # page, beginning, N
    local line
    line=$(grep -m1 -F -- "    $2" "$manual/docs/$1") || { echo "docs/$1 has no command '$2'" >&2; return 1; }
    sed -E -e 's/ +(#|-- ).*//' -e 's/^ +//' -e "s/10\.0\.0\.1/10.0.0.${3:-1}/" <<<"$line"
}
follow() { local line; line=$(command_of "$@") && eval "$line" >>page.log; }
follow_on() { local line; line=$(command_of "$@") && on "$3" "$line" >>page.log; }
