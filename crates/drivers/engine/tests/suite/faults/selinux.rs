//! The SELinux labels of secret files. Without SELinux, a label is an ordinary attribute that only
//! root can set.

use std::{fs, path::Path};

use serde_json::json;
use smr_model::SecretFile;

use super::*;

const LABEL: &str = "system_u:object_r:container_file_t:s0:c1,c2";

fn label(file: &Path) -> String {
    let mut value = [0; 128];
    let len = rustix::fs::getxattr(file, "security.selinux", &mut value[..]).unwrap_or(0);
    String::from_utf8_lossy(&value[..len]).trim_end_matches('\0').to_owned()
}

#[tokio::test]
async fn secrets_get_the_containers_label_before_each_start_also_after_a_reboot() {
    if !smr_testkit::require_root() {
        return;
    }
    let shared = tempfile::tempdir_in("/dev/shm").unwrap();
    let dir = shared.path().join("secrets/c-n/smr-secrets-1");
    let mut labels = ownership().labels(jiff::Timestamp::now());
    labels.insert("smr.secrets".to_owned(), dir.display().to_string());
    let container = json!({
        "Id": "0a", "MountLabel": LABEL, "State": {"Status": "created"}, "Config": {"Labels": labels},
    });
    let fake = Fake::start(shared.path().join("s"), move |request| {
        if request.line.contains("/containers/0a/json") {
            return text(200, &container.to_string());
        }
        polite(request, "1.41")
    });
    let engine = engine(&fake.path).with_secrets_beside(&fake.path);
    for _boot in 0..2 {
        engine.write_secrets("0a", &[SecretFile::default(), SecretFile::default()]).await.unwrap();
        assert_eq!([label(&dir.join("0")), label(&dir.join("1"))], [LABEL; 2]);
        fs::remove_dir_all(shared.path().join("secrets")).unwrap();
    }
}
