//! The memory limits of this process's control groups, in both versions of Linux's cgroups.
//!
//! The limit of every ancestor applies too. A container runtime sets its limit at the top of the visible hierarchy, and a
//! service manager at the group of the unit or of its slice.

use std::path::{Path, PathBuf};

/// Returns the text of a file.
pub(super) type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// The names that one version of cgroups uses.
struct Version {
    /// The name of the memory hierarchy in `/proc/self/cgroup`.
    controller: &'static str,
    file_system: &'static str,
    usual_mount: &'static str,
    /// The files with limits. The system kills a group at `memory.max`, and stalls it above `memory.high`.
    limits: &'static [&'static str],
    usage: &'static str,
    /// The field of `memory.stat` with the lowest limit of all ancestors, including those that a container cannot see.
    inherited_limit: Option<&'static str>,
    /// The fields of `memory.stat` that count as usage, although the kernel frees that memory on demand.
    reclaimable: &'static [&'static str],
}

const VERSIONS: [Version; 2] = [
    Version {
        controller: "memory",
        file_system: "cgroup",
        usual_mount: "/sys/fs/cgroup/memory",
        limits: &["memory.limit_in_bytes"],
        usage: "memory.usage_in_bytes",
        inherited_limit: Some("hierarchical_memory_limit"),
        reclaimable: &["total_active_file", "total_inactive_file"],
    },
    Version {
        controller: "",
        file_system: "cgroup2",
        usual_mount: "/sys/fs/cgroup",
        limits: &["memory.max", "memory.high"],
        usage: "memory.current",
        inherited_limit: None,
        reclaimable: &["active_file", "inactive_file", "slab_reclaimable"],
    },
];

/// A group that contains this process, and limits its memory.
pub(super) struct Group {
    version: &'static Version,
    directory: PathBuf,
    pub(super) limit_bytes: u64,
}

impl Group {
    /// The memory that the group's processes could still allocate.
    pub(super) fn available_bytes(&self, read: ReadFile<'_>) -> u64 {
        let used: u64 = number(read, &self.directory.join(self.version.usage)).unwrap_or(0);
        let stat: String = read(&self.directory.join("memory.stat")).unwrap_or_default();
        let reclaimable = self.version.reclaimable.iter().filter_map(|name| field(&stat, name));
        self.limit_bytes.saturating_sub(reclaimable.fold(used, u64::saturating_sub))
    }
}

/// The groups that limit this process. `mounts` has the lines of `/proc/self/mountinfo`.
pub(super) fn limiting(read: ReadFile<'_>, mounts: &str) -> Vec<Group> {
    let memberships: String = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let mut groups: Vec<Group> = Vec::new();
    for version in &VERSIONS {
        let mut inherited_limit: Option<&str> = version.inherited_limit;
        for directory in version.directories(&memberships, mounts) {
            let limits = version.limits.iter().filter_map(|name| number(read, &directory.join(name)));
            let Some(own) = limits.min() else { continue };
            let inherited: Option<u64> =
                inherited_limit.take().and_then(|name| field(&read(&directory.join("memory.stat"))?, name));
            groups.push(Group { version, directory, limit_bytes: own.min(inherited.unwrap_or(own)) });
        }
    }
    groups
}

impl Version {
    /// The directories of this process's group and of its visible ancestors, innermost first.
    fn directories(&self, memberships: &str, mounts: &str) -> Vec<PathBuf> {
        let has_controller = |list: &str| list.split(',').any(|name| name == self.controller);
        let group: Option<&str> = memberships.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            has_controller(controllers).then_some(group)
        });
        let group: &Path = Path::new(group.unwrap_or("/"));
        // A container may have only its own part of the hierarchy mounted, while `memberships` has the whole path.
        let mounted: Option<(&str, &Path)> = mounts.lines().find_map(|line| {
            let (mount, source) = line.split_once(" - ")?;
            let (mut mount, mut source) = (mount.split(' '), source.split(' '));
            let (root, point, file_system, options) =
                (mount.nth(3)?, mount.next()?, source.next()?, source.nth(1)?);
            let fits: bool =
                file_system == self.file_system && (self.controller.is_empty() || has_controller(options));
            Some((point, group.strip_prefix(root).ok().filter(|_| fits)?))
        });
        let (point, inner) = mounted.unwrap_or((self.usual_mount, group.strip_prefix("/").unwrap_or(group)));
        inner.ancestors().map(|ancestor| Path::new(point).join(ancestor)).collect()
    }
}

/// The number in a file. A group without a limit has the word `max` instead.
fn number(read: ReadFile<'_>, path: &Path) -> Option<u64> {
    read(path)?.trim().parse().ok()
}

fn field(stat: &str, name: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLIMITED: &str = "9223372036854771712\n";

    /// The lowest limit and the lowest available memory. The paths of `files` are relative to `/sys/fs/cgroup`.
    fn measure(memberships: &str, mounts: &str, files: &[(&str, &str)]) -> Option<(u64, u64)> {
        let read = |path: &Path| match path.strip_prefix("/sys/fs/cgroup") {
            Ok(path) => files.iter().find(|file| Path::new(file.0) == path).map(|file| file.1.to_owned()),
            Err(_) => Some(memberships.to_owned()),
        };
        let groups: Vec<Group> = limiting(&read, mounts);
        let limit: Option<u64> = groups.iter().map(|group| group.limit_bytes).min();
        limit.zip(groups.iter().map(|group| group.available_bytes(&read)).min())
    }

    #[test]
    fn the_limits_of_units_slices_and_containers_are_found() {
        let limit = |memberships, mounts, files| measure(memberships, mounts, files).map(|found| found.0);
        let (top, unit) = ("memory/memory.limit_in_bytes", "memory/a.slice/b.service/memory.limit_in_bytes");
        let v1: &str = "5:cpu:/other\n4:cpuacct,memory:/a.slice/b.service\n0::/a.slice/b.service\n";
        let (of_unit, of_slice) = (
            [(top, UNLIMITED), (unit, "500\n")],
            [(unit, UNLIMITED), ("memory/a.slice/memory.limit_in_bytes", "400")],
        );
        assert_eq!((limit(v1, "", &of_unit), limit(v1, "", &of_slice)), (Some(500), Some(400)));
        let of_container = [(top, "300")];
        assert_eq!(limit("4:memory:/docker/abc", "", &of_container), Some(300));
        let of_hidden_pod =
            [(top, UNLIMITED), ("memory/memory.stat", "rss 1\nhierarchical_memory_limit 200\n")];
        assert_eq!(limit("4:memory:/pod/abc", "", &of_hidden_pod), Some(200));
        let mounts: &str = "35 32 0:32 /docker/abc /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                            36 32 0:33 /docker/abc /sys/fs/cgroup/memory rw shared:9 - cgroup cgroup rw,memory\n";
        assert_eq!(limit("4:memory:/docker/abc/a.slice/b.service", mounts, &of_unit), Some(500));
        let v2 = [("a.slice/memory.max", "100\n"), ("a.slice/b.service/memory.max", "max\n")];
        assert_eq!(limit("1:name=systemd:/a\n0::/a.slice/b.service\n", "", &v2), Some(100));
        let throttled = [
            ("memory.max", "max\n"),
            ("memory.high", "90\n"),
            ("a/memory.max", "80"),
            ("a/memory.high", "70"),
        ];
        assert_eq!((limit("0::/", "", &throttled), limit("0::/a", "", &throttled)), (Some(90), Some(70)));
        assert_eq!((limit("0::/", "", &v2), limit("", "nonsense - ", &v2)), (None, None));
    }

    #[test]
    fn memory_in_use_is_not_available_but_the_page_cache_is() {
        let v2 = [
            ("unit/memory.max", "1000"),
            ("unit/memory.current", "900"),
            ("unit/memory.stat", "anon 600\nfile 300\nshmem 100\nactive_file 50\ninactive_file 150\n"),
            ("memory.max", "5000"),
        ];
        assert_eq!(measure("0::/unit", "", &v2), Some((1_000, 300)));
        let crowded = [&v2[..], &[("memory.current", "4990")]].concat();
        assert_eq!(measure("0::/unit", "", &crowded), Some((1_000, 10)));
        let v1 = [
            ("memory/memory.limit_in_bytes", "1000"),
            ("memory/memory.usage_in_bytes", "1100"),
            ("memory/memory.stat", "inactive_file 1\ntotal_inactive_file 150\n"),
        ];
        assert_eq!(measure("4:memory:/", "", &v1), Some((1_000, 50)));
    }
}
