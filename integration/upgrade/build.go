// Package upgrade tests that the current build opens the data of every earlier build, and works
// with the programs of the last release. README.md describes the fixtures.
//
// Build compiles the last release from git, for these tests and for the rolling upgrade in package
// integration.
package upgrade

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

const (
	// Release is the commit of the last release.
	Release = "c57adb1d"
	// ReleaseLevel is the cluster level of a cluster that the last release has started.
	ReleaseLevel = 8
)

// clientSource is a program that is compiled against the Go packages of the last release.
//
//go:embed testdata/client/main.go
var clientSource []byte

// Programs holds the paths of the binaries of the last release.
type Programs struct {
	Tidegate string
	Client   string // built from testdata/client
}

// Build returns the programs of the last release. It builds them on first use and keeps them in the
// user's cache directory.
func Build(ctx context.Context) (Programs, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return Programs{}, fmt.Errorf("cannot find a cache directory for the programs of %s: %w", Release, err)
	}
	dir := filepath.Join(cache, "tidegate", fmt.Sprintf("%s-%.4x", Release, sha256.Sum256(clientSource)))
	p := Programs{Tidegate: filepath.Join(dir, "tidegate"), Client: filepath.Join(dir, "client")}
	if _, err := os.Stat(dir); err == nil {
		return p, nil
	}
	if err := buildInto(ctx, Release, dir); err != nil {
		return p, fmt.Errorf("cannot build the programs of %s: %w", Release, err)
	}
	return p, nil
}

// buildInto builds the programs of a commit in a temporary directory and then renames it to dir, so
// that dir is never incomplete.
func buildInto(ctx context.Context, commit, dir string) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(filepath.Dir(dir), "build-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(tmp) }() // An error only leaves files in the cache directory.
	tree, out := filepath.Join(tmp, "tree"), filepath.Join(tmp, "out")
	if err := errors.Join(os.Mkdir(tree, 0o700), os.Mkdir(out, 0o700)); err != nil {
		return err
	}
	if err := extractCommit(ctx, commit, tree); err != nil {
		return err
	}
	client := filepath.Join(tree, "cmd", "client")
	if err := errors.Join(os.Mkdir(client, 0o700), os.WriteFile(filepath.Join(client, "main.go"), clientSource, 0o600)); err != nil {
		return err
	}
	// With -trimpath, the commit shares compiled packages with the current build.
	err = runInDir(ctx, tree, "go", "build", "-trimpath", "-buildvcs=false", "-o", out, "./cmd/tidegate", "./cmd/client")
	if err != nil {
		return err
	}
	if err := os.Rename(out, dir); err != nil && !errors.Is(err, os.ErrExist) {
		// If dir exists, a concurrent test has built the same programs.
		return err
	}
	return nil
}

// extractCommit writes the source tree of a commit into dir.
func extractCommit(ctx context.Context, commit, dir string) error {
	top, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return fmt.Errorf("cannot find the module's source directory: %w", err)
	}
	archive := filepath.Join(dir, "source.tar")
	if err := runInDir(ctx, string(top[:len(top)-1]), "git", "-c", "safe.directory=*", "archive", "-o", archive, commit); err != nil {
		return fmt.Errorf("cannot extract the commit (in a shallow clone, run git fetch --unshallow): %w", err)
	}
	return errors.Join(runInDir(ctx, dir, "tar", "-xf", archive), os.Remove(archive))
}

func runInDir(ctx context.Context, in, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = in, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %q: %w: %s", name, args, err, out)
	}
	return nil
}
