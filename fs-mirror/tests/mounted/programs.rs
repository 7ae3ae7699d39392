//! Ordinary programs on the mount.

use fs_mirror::fs::MountAccess;

use crate::Mounted;

#[test]
#[ignore = "needs root and FUSE"]
fn a_shell_session() {
    let mut mounted = Mounted::new(MountAccess::ReadWrite);
    mounted.sh(
        r#"
        umask 027
        echo hello > a; [ "$(cat a)" = hello ]; [ "$(stat -c %a a)" = 640 ]
        echo more >> a; [ "$(wc -l < a)" = 2 ]
        mkdir -p d/e/f; mv a d/e/f/b; [ ! -e a ]; [ -s d/e/f/b ]
        [ "$(stat -c %a d)" = 750 ]
        ln d/e/f/b c; [ "$(stat -c %h c)" = 2 ]; ln -s d/e/f/b s; [ "$(readlink s)" = d/e/f/b ]; cat s > /dev/null
        chmod 4711 c; [ "$(stat -c %a d/e/f/b)" = 4711 ]
        touch -d '1969-12-31 23:59:58.5 UTC' c; [ "$(stat -c %.2Y c)" = -1.50 ]
        truncate -s 1M c; [ "$(stat -c %s d/e/f/b)" = 1048576 ]
        mkfifo p; [ -p p ]; mknod n c 1 3; echo x > n; [ "$(stat -c %t:%T n)" = 1:3 ]
        rm -r d c s p n; [ -z "$(ls -A)" ]
        for i in $(seq 300); do echo $i > f$i; done; [ "$(ls | wc -l)" = 300 ]; rm f*
        "#,
    );
    mounted.unmount();
    assert_eq!(std::fs::read_dir(mounted.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "needs the program sqlite3"]
fn a_database() {
    needs::programs(&["sqlite3"]);
    let mounted = Mounted::new(MountAccess::ReadWrite);
    for mode in ["DELETE", "WAL"] {
        let script = format!(
            r#"
            rm -f db*
            sqlite3 db 'PRAGMA journal_mode={mode}; CREATE TABLE t(n INTEGER PRIMARY KEY, x TEXT);' > /dev/null
            for i in $(seq 20); do sqlite3 db "PRAGMA synchronous=FULL; INSERT INTO t(x) VALUES(hex(randomblob(2000)));" ; done
            [ "$(sqlite3 db 'SELECT count(*) FROM t; PRAGMA integrity_check;' | xargs)" = '20 ok' ]
            sqlite3 db 'BEGIN; WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c WHERE n<20000)
                        INSERT INTO t(x) SELECT hex(randomblob(50)) FROM c; COMMIT; DELETE FROM t WHERE n%3=0; VACUUM;'
            [ "$(sqlite3 db 'PRAGMA integrity_check')" = ok ]
            "#
        );
        mounted.sh(&script);
    }
}

#[test]
#[ignore = "needs the program git"]
fn a_repository() {
    needs::programs(&["git"]);
    let mounted = Mounted::new(MountAccess::ReadWrite);
    mounted.sh(
        r#"
        export GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a@b GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a@b HOME=$PWD
        git init -q one; cd one
        for i in $(seq 50); do mkdir -p d$((i % 7)); seq $i 1000 > d$((i % 7))/f$i; done
        git add .; git commit -qm first; git mv d1 e1; git commit -qm second; git gc -q; git fsck --strict 2>&1
        cd ..; git clone -q one two; diff -r one/e1 two/e1; [ -z "$(git -C two status --porcelain)" ]
        "#,
    );
}

#[test]
#[ignore = "needs root and FUSE"]
fn an_archive_survives_the_round_trip() {
    let mut mounted = Mounted::new(MountAccess::ReadWrite);
    mounted.sh(
        r#"
        mkdir t; cd t
        seq 100000 > big; truncate -s 3M sparse; printf x | dd of=sparse bs=1 seek=2M conv=notrunc status=none
        ln big hard; ln -s big soft; ln -s nowhere dangling; mkfifo pipe; mkdir -m 2775 shared; mkdir deep
        chown 12:34 big shared; chmod 6755 sparse; touch -d @1.5 deep big; touch -h -d @7 soft
        name=$(printf 'odd\n \\ "\xff\xfe'); echo 1 > "$name"; echo 2 > "$(printf %255s | tr ' ' x)"
        cd ..; tar -cf /dev/stdout --xattrs t > t.tar; mkdir u; tar -xpf t.tar -C u
        (cd t; find . -printf '%p %y %m %U %G %s %T@ %n %l\n' | sort) > one
        (cd u/t; find . -printf '%p %y %m %U %G %s %T@ %n %l\n' | sort) > two
        diff one two; tar -df t.tar -C u; [ "$(wc -l < one)" -ge 12 ]
        cmp <(cd t; find . | LC_ALL=C sort) <(cd u/t; find . | LC_ALL=C sort)
        "#,
    );
    mounted.unmount();
    // The real directory equals the tree that the mount showed.
    mounted.sh("diff one <(cd t; find . -printf '%p %y %m %U %G %s %T@ %n %l\\n' | sort)");
}

#[test]
#[ignore = "needs the program setpriv"]
fn permissions_of_another_user() {
    needs::programs(&["setpriv"]);
    let mounted = Mounted::new(MountAccess::ReadWrite);
    mounted.sh(
        r#"
        chmod 755 .. .; as() { setpriv --reuid 1000 --regid 1000 --clear-groups -- "$@"; }
        mkdir -m 1777 tmp; mkdir -m 700 private; echo secret > private/f; echo public > tmp/f; chmod 644 tmp/f
        denied() { if as "$@" 2> /dev/null; then exit 1; fi; }
        as cat tmp/f > /dev/null; denied cat private/f; denied rm -f tmp/f
        denied sh -c 'echo x >> tmp/f'; denied mkdir d; denied chown 1000 tmp/f
        as sh -c 'umask 022; echo x > tmp/mine; mkdir tmp/dir; ln -s a tmp/link; mkfifo tmp/pipe'
        [ "$(cd tmp; stat -c %u:%g:%a mine dir link pipe | xargs)" = '1000:1000:644 1000:1000:755 1000:1000:777 1000:1000:644' ]
        mkdir -m 2777 tmp/shared; chgrp 77 tmp/shared; chmod 2777 tmp/shared; as sh -c 'echo > tmp/shared/f; mkdir tmp/shared/d'
        [ "$(cd tmp/shared; stat -c %u:%g:%a f d | xargs)" = '1000:77:644 1000:77:2755' ]
        cp /bin/true tmp/su; chmod 6777 tmp/su; as sh -c 'printf x | dd of=tmp/su conv=notrunc,nocreat bs=1 seek=20000 status=none'
        [ "$(stat -c %a tmp/su)" = 777 ]
        chmod 6777 tmp/su; as truncate -s 100 tmp/su; [ "$(stat -c %a tmp/su)" = 777 ]
        chmod 6777 tmp/su; chown 5 tmp/su; [ "$(stat -c %a tmp/su)" = 777 ]
        chmod 6777 tmp/su; printf x | dd of=tmp/su conv=notrunc,nocreat bs=1 status=none; [ "$(stat -c %a tmp/su)" = 6777 ]
        "#,
    );
}

#[test]
#[ignore = "needs the program python3"]
fn direct_and_mapped_access() {
    needs::programs(&["python3"]);
    let mounted = Mounted::new(MountAccess::ReadWrite);
    std::fs::write(mounted.path().join("check.py"), include_str!("check.py")).unwrap();
    mounted.sh("python3 check.py");
}

/// Runs a Python program in a plain directory and on the mount. Both must pass, so the program asks nothing that Linux does not do.
fn passes_as_below(program: &str) {
    needs::programs(&["python3"]);
    let mut mounted = Mounted::new(MountAccess::ReadWrite);
    let script = format!("chmod 755 .; python3 - <<'END'\n{program}\nEND");
    mounted.sh(&script);
    mounted.unmount();
    mounted.sh(&format!("rm -rf ./*; {script}"));
}

/// Goal: as `generic/375` of xfstests: an ACL from an owner who is not in the group of the object clears its setgid bit.
#[test]
#[ignore = "needs the program python3"]
fn regression_an_acl_from_outside_the_group_clears_setgid() {
    passes_as_below(
        r#"
import os, struct
entries = [(1, 7, -1), (2, 5, 7), (4, 7, -1), (16, 7, -1), (32, 7, -1)]
acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *each) for each in entries)
callers = [(100, 100, [], 0o777), (100, 100, [5], 0o777), (100, 101, [], 0o2777), (100, 100, [5, 101], 0o2777), (0, 0, [], 0o2777)]
for number, (user, group, groups, expected) in enumerate(callers):
    for make in os.mknod, os.mkdir:
        name = f"{make.__name__}{number}"
        make(name); os.chown(name, 100, 101); os.chmod(name, 0o2755)
        if os.fork() == 0:
            os.setgroups(groups); os.setgid(group); os.setuid(user)
            os.setxattr(name, "system.posix_acl_access", acl)
            os._exit(0)
        assert os.wait()[1] == 0
        assert os.stat(name).st_mode & 0o7777 == expected, (name, oct(os.stat(name).st_mode))
"#,
    );
}

/// Goal: as `generic/448` of xfstests.
#[test]
#[ignore = "needs the program python3"]
fn regression_there_is_neither_hole_nor_data_before_the_start() {
    passes_as_below(
        r#"
import errno, os
file = os.open("f", os.O_CREAT | os.O_RDWR); os.write(file, b"data")
for whence in os.SEEK_HOLE, os.SEEK_DATA:
    for offset in -1, -2**63:
        try: found = os.lseek(file, offset, whence)
        except OSError as error: found = errno.errorcode[error.errno]
        assert found == "ENXIO", (whence, offset, found)
"#,
    );
}

/// Goal: as `generic/426` and `generic/467` of xfstests: a file handle that was given out opens its file after the kernel has dropped the
/// inode. Method: the kernel drops it when the last name that it knows is removed. Without `-I` Python would list the other name.
#[test]
#[ignore = "needs Linux 6.9, which can refuse handles"]
fn regression_no_file_handle_is_given_out_that_goes_stale() {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let numbers = release.split(|c: char| !c.is_ascii_digit()).take(2);
    let version: Vec<u32> = numbers.map(|number| number.parse().unwrap()).collect();
    needs::that(version >= vec![6, 9], "Linux 6.9, which can refuse handles");
    needs::programs(&["python3"]);
    let mounted = Mounted::with(MountAccess::ReadWrite, |data| {
        std::fs::write(data.join("kept"), "content").unwrap();
        std::fs::hard_link(data.join("kept"), data.join("seen")).unwrap();
    });
    mounted.sh(
        r#"python3 -I - <<'END'
import ctypes, errno, os, struct
libc, handle = ctypes.CDLL(None, use_errno=True), ctypes.create_string_buffer(struct.pack("Ii", 128, 0), 136)
if libc.name_to_handle_at(-100, b"seen", handle, ctypes.byref(ctypes.c_int()), 0):
    assert ctypes.get_errno() == errno.EOPNOTSUPP
else:
    os.unlink("seen")
    assert libc.open_by_handle_at(os.open(".", os.O_RDONLY), handle, os.O_RDONLY) >= 0, os.strerror(ctypes.get_errno())
END"#,
    );
}

#[test]
#[ignore = "needs the program python3"]
fn a_reader_that_follows_a_write_only_appender_sees_only_written_bytes() {
    passes_as_below(
        r#"
import mmap, os
for name, first, access in ("a", "writer", os.O_RDONLY), ("b", "writer", os.O_RDWR), ("c", "reader", os.O_RDONLY):
    if first == "reader": reader = os.open(name, access | os.O_CREAT)
    writer = os.open(name, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    if first == "writer": reader = os.open(name, access)
    if os.fork() == 0:
        for _ in range(2000): os.write(writer, b"x" * 10)
        os._exit(0)
    end = 0
    while end < 20000:
        start = max(0, end - 10)
        data = os.pread(reader, 4096, start)
        assert 0 not in data, (name, end)
        end = start + len(data)
    os.wait()
    view = mmap.mmap(reader, end, prot=mmap.PROT_READ)
    assert view[:1] == b"x"
    os.write(os.open(name, os.O_WRONLY), b"y")
    assert view[:1] == b"y"
"#,
    );
}

#[test]
#[ignore = "needs the program python3"]
fn a_write_only_append_clears_setuid_and_capabilities() {
    passes_as_below(
        r#"
import os, struct
os.mknod("f"); os.chmod("f", 0o6777)
os.setxattr("f", "security.capability", struct.pack("<5I", 0x2000000, 1, 0, 0, 0))
os.setuid(100)
os.write(os.open("f", os.O_WRONLY | os.O_APPEND), b"x")
assert os.stat("f").st_mode & 0o7777 == 0o777
assert "security.capability" not in os.listxattr("f")
"#,
    );
}

/// Fails with `FUSE_ATOMIC_O_TRUNC`, because the kernel then truncates without the inode lock.
#[test]
#[ignore = "needs the program python3"]
fn truncating_a_busy_log_leaves_no_hole() {
    passes_as_below(
        r#"
import os
log = os.open("log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
if os.fork() == 0:
    for _ in range(3000): os.write(log, b"x" * 100)
    os._exit(0)
while os.waitpid(-1, os.WNOHANG)[0] == 0:
    os.close(os.open("log", os.O_WRONLY | os.O_TRUNC))
    assert 0 not in open("log", "rb").read(4096)
"#,
    );
}

/// Fails with `FUSE_ATOMIC_O_TRUNC`, because the kernel then checks after the truncation.
#[test]
#[ignore = "needs the program python3"]
fn a_refused_open_does_not_truncate_a_running_program() {
    passes_as_below(
        r#"
import contextlib, os, shutil, subprocess
shutil.copy("/bin/cat", "cat")
with subprocess.Popen("./cat", stdin=subprocess.PIPE), contextlib.suppress(OSError):
    os.open("cat", os.O_RDONLY | os.O_TRUNC)
assert os.stat("cat").st_size > 0
"#,
    );
}

#[test]
#[ignore = "needs the program python3"]
fn a_shared_mapping_and_a_write_only_writer_keep_each_others_bytes() {
    passes_as_below(
        r#"
import mmap, os
for name, size in ("overwritten", 4096), ("appended", 2):
    writer = os.open(name, os.O_WRONLY | os.O_CREAT)
    os.write(writer, bytes(size))
    file = os.open(name, os.O_RDWR)
    view = mmap.mmap(file, size)
    if os.fork() == 0:
        try:
            for offset in range(2, 2002): os.pwrite(writer, b"x", offset)
        finally: os._exit(0)
    count = 0
    while os.waitpid(-1, os.WNOHANG)[0] == 0:
        assert view[0] == count, name
        view[0] = count = (count + 1) % 256
    assert os.pread(file, 2000, 2).count(b"x") == 2000, name
    os.pwrite(writer, b"w", 1)
    view[1:2] = b"m"
    view.flush()
    assert os.pread(file, 1, 1) == b"m", name
"#,
    );
}
