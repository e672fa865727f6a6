package pki_test

import (
	"bytes"
	"errors"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
)

// TestRenewKeepsSettings checks that a renewal keeps the key's owner and mode, the certificate's
// lifetime and the trusted CAs.
func TestRenewKeepsSettings(t *testing.T) {
	ca, dir := newCA(t), t.TempDir()
	old, err := ca.IssueFor(48*time.Hour, auth.Detector, "fnm")
	if err != nil {
		t.Fatal(err)
	}
	// The file ca.pem gets two entries, so that it differs from what the CA would write.
	old.CA = bytes.Repeat(old.CA, 2)
	files, uid, gid := auth.FilesIn(dir), os.Getuid(), os.Getgid()
	// Only root can give the key to another owner.
	if uid == 0 {
		uid, gid = 65534, 65533
	}
	err = errors.Join(old.Write(dir, false), os.Chmod(files.Key, 0o640), os.Chown(files.Key, uid, gid))
	if err != nil {
		t.Fatal(err)
	}
	renewed, err := ca.Renew(dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	err = renewed.Write(dir, true)
	if err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(files.Key)
	if err != nil {
		t.Fatal(err)
	}
	if owner, _ := info.Sys().(*syscall.Stat_t); int(owner.Uid) != uid || int(owner.Gid) != gid || info.Mode() != 0o640 {
		t.Errorf("the key has owner %d:%d and mode %s, want %d:%d and 0640", owner.Uid, owner.Gid, info.Mode(), uid, gid)
	}
	c, err := pki.ReadCertificate(dir)
	if err != nil {
		t.Fatal(err)
	}
	if left := time.Until(c.NotAfter).Round(time.Hour); left != 48*time.Hour {
		t.Errorf("the renewed certificate is valid for %s, want 48h", left)
	}
	if trusted, err := os.ReadFile(files.CA); err != nil || !bytes.Equal(trusted, old.CA) {
		t.Errorf("ca.pem changed or is unreadable (error %v), want it unchanged", err)
	}
}
