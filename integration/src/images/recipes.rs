//! The contents of each image.

/// The description of a small image: packages, files selected from them, and additions.
#[derive(Debug)]
pub struct Recipe {
    /// Name of the image, without repository and tag.
    pub name: &'static str,
    /// The Debian suite of its packages, if not the machine's.
    pub suite: Option<&'static str>,
    /// Debian packages to unpack, with their dependencies.
    pub packages: &'static [&'static str],
    /// Files and directories to keep, relative to the root; `*` matches any part of a name. The
    /// libraries of binaries are included automatically.
    pub files: &'static [&'static str],
    /// Binaries to link into `/usr/local/bin`, in the same pattern syntax.
    pub links: &'static [&'static str],
    /// Additional files: path, executable flag and content. A path that ends in `/` is an empty
    /// directory.
    pub own: &'static [(&'static str, bool, &'static str)],
    /// Dockerfile instructions.
    pub changes: &'static [&'static str],
}

impl Recipe {
    /// Returns a hash that changes whenever the recipe does.
    pub fn stamp(&self) -> String {
        // FNV-1a is sufficient: it only has to detect edits.
        let hash = format!("1 {self:?}").bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        format!("{hash:016x}")
    }
}

/// The images of the examples and of most tests. All contain busybox, with links for its applets.
pub const RECIPES: &[Recipe] = &[
    Recipe {
        name: "busybox",
        suite: None,
        packages: &["busybox"],
        files: &[],
        links: &[],
        own: &[],
        changes: &["CMD [\"sh\"]"],
    },
    Recipe {
        name: "nginx",
        suite: None,
        packages: &["busybox", "nginx-light"],
        files: &["usr/sbin/nginx", "etc/nginx/mime.types", "etc/nginx/fastcgi_params"],
        links: &[],
        own: &[
            ("etc/nginx/nginx.conf", false, include_str!("nginx.conf")),
            ("usr/share/nginx/html/index.html", false, "it works\n"),
            (
                "etc/nginx/conf.d/default.conf",
                false,
                "server { listen 80; root /usr/share/nginx/html; }\n",
            ),
            ("var/lib/nginx/", false, ""),
            ("var/log/nginx/", false, ""),
        ],
        changes: &["CMD [\"nginx\", \"-g\", \"daemon off;\"]", "EXPOSE 80"],
    },
    Recipe {
        name: "redis",
        suite: None,
        packages: &["busybox", "redis-server", "redis-tools"],
        files: &["usr/bin/redis-server", "usr/bin/redis-cli"],
        links: &[],
        own: &[],
        changes: &[
            "CMD [\"redis-server\", \"--save\", \"\", \"--protected-mode\", \"no\"]",
            "EXPOSE 6379",
        ],
    },
    Recipe {
        name: "postgres",
        suite: None,
        packages: &["busybox", "postgresql", "util-linux", "tzdata"],
        files: &[
            "usr/bin/setpriv",
            "usr/lib/postgresql/*/bin/postgres",
            "usr/lib/postgresql/*/bin/initdb",
            "usr/lib/postgresql/*/bin/psql",
            "usr/lib/postgresql/*/bin/pg_isready",
            "usr/lib/postgresql/*/bin/pg_dump",
            "usr/lib/postgresql/*/lib/plpgsql.so",
            "usr/lib/postgresql/*/lib/dict_snowball.so",
            "usr/share/postgresql",
            "usr/share/zoneinfo",
        ],
        links: &["usr/lib/postgresql/*/bin/*"],
        own: &[
            ("usr/local/bin/entrypoint", true, include_str!("postgres-entrypoint.sh")),
            ("etc/passwd", false, "root:x:0:0::/root:/bin/sh\npostgres:x:70:70::/:/bin/sh\n"),
            ("etc/group", false, "root:x:0:\npostgres:x:70:\n"),
            ("initdb/", false, ""),
        ],
        changes: &[
            "ENV PAGER=cat",
            "ENTRYPOINT [\"/usr/local/bin/entrypoint\"]",
            "CMD [\"postgres\"]",
            "VOLUME /var/lib/postgresql/data",
            "EXPOSE 5432",
        ],
    },
    Recipe {
        name: "app",
        suite: None,
        packages: &["busybox", "postgresql-client", "redis-tools"],
        files: &["usr/lib/postgresql/*/bin/psql", "usr/bin/redis-cli"],
        links: &["usr/lib/postgresql/*/bin/psql"],
        own: &[("www/cgi-bin/", false, "")],
        changes: &[
            "ENV PAGER=cat",
            "CMD [\"httpd\", \"-f\", \"-p\", \"8080\", \"-h\", \"/www\"]",
            "EXPOSE 8080",
        ],
    },
    Recipe {
        name: "mariadb",
        suite: None,
        packages: &["busybox", "mariadb-server-core", "mariadb-client"],
        files: &[
            "usr/sbin/mariadbd",
            "usr/bin/mariadb",
            "usr/bin/mariadb-dump",
            "usr/share/mysql/english",
            "usr/share/mysql/mysql_system_tables*.sql",
        ],
        links: &[],
        own: &[
            ("run/mysqld/", false, ""),
            ("var/lib/mysql/", false, ""),
            ("start", true, include_str!("mariadb-start.sh")),
        ],
        changes: &[r#"CMD ["/start"]"#, "VOLUME /var/lib/mysql", "EXPOSE 3306"],
    },
    Recipe {
        name: "sqlite",
        suite: None,
        packages: &["busybox", "sqlite3"],
        files: &["usr/bin/sqlite3"],
        links: &[],
        own: &[],
        changes: &[r#"CMD ["sqlite3"]"#],
    },
    Recipe {
        name: "restic",
        suite: Some("trixie"),
        packages: &["busybox-static", "restic", "openssh-client"],
        files: &["usr/bin/restic", "usr/bin/ssh"],
        links: &[],
        own: &[],
        changes: &[r#"ENTRYPOINT ["restic"]"#],
    },
];

/// The images that only tests outside CI need, whose downloads the other runs are spared.
pub const LARGE_RECIPES: &[Recipe] = &[
    Recipe {
        name: "wordpress",
        suite: None,
        packages: &["busybox", "php-cli", "php-mysql", "wordpress"],
        files: &[
            "usr/bin/php.default",
            "usr/lib/php/*/ctype.so",
            "usr/lib/php/*/mysqli.so",
            "usr/lib/php/*/mysqlnd.so",
            "usr/lib/php/*/opcache.so",
            "usr/share/wordpress",
            "usr/share/zoneinfo",
        ],
        links: &[],
        own: &[
            (
                "etc/php.ini",
                false,
                "extension=mysqlnd\nextension=mysqli\nextension=ctype\nzend_extension=opcache\ndisplay_errors=stderr\n",
            ),
            ("usr/local/bin/install-wordpress", true, include_str!("wordpress-install.php")),
            ("usr/share/wordpress/wp-config.php", false, include_str!("wordpress-config.php")),
            ("usr/share/wordpress/wp-content/uploads/", false, ""),
        ],
        changes: &[
            "ENV PHPRC=/etc/php.ini",
            r#"CMD ["php.default", "-S", "0.0.0.0:80", "-t", "/usr/share/wordpress"]"#,
            "EXPOSE 80",
        ],
    },
    Recipe {
        name: "keepalived",
        suite: None,
        packages: &["busybox", "keepalived", "curl"],
        files: &["usr/sbin/keepalived", "usr/bin/curl"],
        links: &[],
        own: &[
            ("etc/passwd", false, "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n"),
            ("etc/group", false, "root:x:0:\nnogroup:x:65534:\n"),
        ],
        changes: &[],
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_recipe_has_a_name_and_a_stamp_of_its_own() {
        let all = || RECIPES.iter().chain(LARGE_RECIPES);
        let names: BTreeSet<_> = all().map(|recipe| recipe.name).collect();
        let stamps: BTreeSet<_> = all().map(Recipe::stamp).collect();
        assert_eq!((names.len(), stamps.len()), (all().count(), all().count()));
    }
}
