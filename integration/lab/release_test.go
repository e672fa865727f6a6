//go:build slow

package lab

import (
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/integration/routers"
)

// shell runs a bash script in dir for at most 30 minutes, and returns its output.
func shell(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	// The first release build compiles for two architectures.
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", append([]string{"-euo", "pipefail", "-c", script, "bash"}, args...)...)
	cmd.Dir, cmd.WaitDelay = dir, time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// TestReleaseIsReproducible checks that a release is reproducible, and that the binary in each
// package reports the release and the commit.
func TestReleaseIsReproducible(t *testing.T) {
	if _, err := os.Stat("../../bin/tools/nfpm"); err != nil {
		routers.Missing(t, "nfpm (make tools)")
	}
	e := startEngine(t)
	dir := shell(t, ".", "git rev-parse --show-toplevel")
	build := func() string {
		shell(t, dir, "make release")
		return shell(t, dir, "cat bin/release/SHA256SUMS")
	}
	if diff := cmp.Diff(build(), build()); diff != "" {
		t.Errorf("checksums of two builds of one commit differ (-first +second):\n%s", diff)
	}
	if got := shell(t, dir, `jq -r '.components[] | select(.name == "github.com/osrg/gobgp/v4") | .licenses[0].license.id' bin/release/*.cdx.json`); got != "Apache-2.0" {
		t.Errorf("GoBGP's licence in the bill of materials = %q, want Apache-2.0", got)
	}
	release, commit := shell(t, dir, "cat cmd/tidegate/VERSION"), shell(t, dir, "git rev-parse HEAD")
	want := fmt.Sprintf("tidegate %s+%s ", release, commit[:12])

	out := t.TempDir()
	for arch, rpm := range map[string]string{"amd64": "x86_64", "arm64": "aarch64"} {
		for _, unpack := range []struct{ name, script string }{
			{"tidegate-" + release + "-linux-" + arch + ".tar.gz", `mkdir usr && tar -C usr -xzf "$1"`},
			{"tidegate_" + release + "_" + arch + ".deb", `dpkg-deb --extract "$1" .`},
			{"tidegate-" + release + "-1." + rpm + ".rpm", `rpm2archive - <"$1" | tar -xz`},
		} {
			into := filepath.Join(out, unpack.name)
			if err := os.Mkdir(into, 0o755); err != nil {
				t.Fatal(err)
			}
			shell(t, into, unpack.script, filepath.Join(dir, "bin", "release", unpack.name))
			shell(t, into, "test -s usr/share/man/man1/tidegate.1.gz && test -s usr/share/bash-completion/completions/tidegate && test -s usr/share/doc/tidegate/docs/guide/on-call.md")
			shell(t, into, "test ! -e usr/share/doc/tidegate/docs/contributing")
			info, err := buildinfo.ReadFile(filepath.Join(into, "usr", "bin", "tidegate"))
			if err != nil {
				t.Errorf("%s: cannot read the build information of the binary: %v", unpack.name, err)
				continue
			}
			settings := map[string]string{}
			for _, s := range info.Settings {
				settings[s.Key] = s.Value
			}
			if settings["GOARCH"] != arch || settings["vcs.revision"] != commit || settings["vcs.modified"] != "false" {
				t.Errorf("%s: build settings = %v, want GOARCH %s and the unmodified revision %s", unpack.name, settings, arch, commit)
			}
			if arch == shell(t, ".", "go env GOHOSTARCH") {
				if got := shell(t, into, "usr/bin/tidegate version"); !strings.HasPrefix(got, want) {
					t.Errorf("%s: version = %q, want prefix %q", unpack.name, got, want)
				}
			}
		}
	}
	// The container image must report the same version, and run as an unprivileged user that can
	// write to its data volume.
	arch := shell(t, ".", "go env GOHOSTARCH")
	image := filepath.Join(dir, "bin", "release", "tidegate-"+release+"-"+arch+".oci.tar")
	// podman takes the image's name from this file.
	shell(t, ".", `tar -xOf "$1" index.json | grep "\"tidegate:$2\""`, image, release)
	e.must(t, "docker", "load", "--input", image)
	if got := e.must(t, "docker", "run", "--rm", "tidegate:"+release, "version"); !strings.HasPrefix(got, want) {
		t.Errorf("the image's version = %q, want prefix %q", got, want)
	}
	if got := e.must(t, "docker", "image", "inspect", "--format", "{{.Config.User}}", "tidegate:"+release); strings.TrimSpace(got) != "65532:65532" {
		t.Errorf("the image's user = %q, want 65532:65532", got)
	}
	e.must(t, "docker", "run", "--rm", "--volume", "data:/var/lib/tidegate", "tidegate:"+release, "pki", "init", "--dir", "/var/lib/tidegate/authority")
}

// TestGoInstall checks that the binary that go install builds from a fresh clone can run the demo
// and a node in an empty directory.
func TestGoInstall(t *testing.T) {
	dir, empty := t.TempDir(), t.TempDir()
	shell(t, "../..", `git clone --quiet --no-checkout . "$1" && git -C "$1" checkout --quiet "$(git rev-parse HEAD)"`, dir)
	shell(t, dir, `GOBIN="$1" go install ./cmd/tidegate`, filepath.Join(dir, "bin"))
	tidegate := filepath.Join(dir, "bin", "tidegate")
	shell(t, empty, `"$1" demo`, tidegate)

	const file = "node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 127.0.0.1}\n"
	if err := os.WriteFile(filepath.Join(empty, "node.yaml"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	l, err := routers.NewLocal()
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	node, err := l.Start("node", tidegate, "serve", "--config", filepath.Join(empty, "node.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, errors.New("the node did not become ready"))
	defer cancel()
	if err := routers.Until(ctx, 100*time.Millisecond, func(ctx context.Context) error {
		r, err := l.Run(ctx, []string{"TIDEGATE_SERVER=127.0.0.1:7400", "TIDEGATE_TLS_DIR=" + filepath.Join(empty, "data", "pki", "admin")}, tidegate, "cluster", "status")
		if err == nil && (r.Code != 0 || !strings.Contains(r.Stdout, "serving")) {
			err = errors.New(r.Stdout + r.Stderr)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if code, err := node.Stop(ctx); err != nil || code != 0 {
		t.Errorf("after SIGTERM: exit code %d, error %v; want 0, nil", code, err)
	}
}
