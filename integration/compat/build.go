// Package compat tests the guarantees in docs/upgrade-notes.md: programs and data from earlier
// commits must work with the current build.
//
// Build compiles the programs of those commits from git. The package's tests run and check them.
package compat

import (
	"context"
	"crypto/sha256"
	"embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// Level2 to Level7 are the commits whose programs and data must remain compatible. Each is named
// after the cluster level (the version of the raft log's format) that it writes.
const (
	Level2 = "ace80b3"
	Level3 = "ba5567d7"
	Level4 = "de3fddbd"
	Level5 = "df2c70f9"
	Level6 = "3952a20a"
	Level7 = "265e2f47"
)

// clientSources holds test programs that are compiled against the packages of the earlier commits.
//
//go:embed testdata/client/main.go testdata/flowspec/main.go
var clientSources embed.FS

// Programs holds the paths of the binaries and source files of an earlier commit.
type Programs struct {
	Tidegate string
	Client   string // built from testdata/client
	FlowSpec string // built from testdata/flowspec
	Tutorial string // the commit's tutorial file
	Source   string // the commit's source directory
}

// Build returns the programs of a commit. It builds them on first use and keeps them in the user's
// cache directory.
func Build(ctx context.Context, commit string) (Programs, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return Programs{}, fmt.Errorf("cannot find a cache directory for the programs of %s: %w", commit, err)
	}
	client, flowspec := programSource("client"), programSource("flowspec")
	dir := filepath.Join(cache, "tidegate", fmt.Sprintf("%s-%.4x", commit, sha256.Sum256(slices.Concat(client, flowspec))))
	source := filepath.Join(dir, "source")
	p := Programs{
		Tidegate: filepath.Join(dir, "tidegate"), Client: filepath.Join(dir, "client"), FlowSpec: filepath.Join(dir, "flowspec"),
		Tutorial: filepath.Join(source, tutorialPath(commit)), Source: source,
	}
	if _, err := os.Stat(dir); err == nil {
		return p, nil
	}
	if err := buildInto(ctx, commit, dir); err != nil {
		return p, fmt.Errorf("cannot build the programs of %s: %w", commit, err)
	}
	return p, nil
}

// tutorialPath returns the path of the tutorial in the source of a commit.
func tutorialPath(commit string) string {
	switch commit {
	case Level2, Level3, Level4, Level5, Level6:
		return filepath.Join("docs", "tutorial.md")
	default:
		return filepath.Join("docs", "contributing", "tutorial.md")
	}
}

// programSource returns the source code of the named program in testdata.
func programSource(name string) []byte {
	// The file is embedded, so reading it cannot fail.
	text, _ := clientSources.ReadFile("testdata/" + name + "/main.go")
	return text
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
	for _, name := range []string{"client", "flowspec"} {
		at := filepath.Join(tree, "cmd", "compat", name)
		if err := errors.Join(os.MkdirAll(at, 0o700), os.WriteFile(filepath.Join(at, "main.go"), programSource(name), 0o600)); err != nil {
			return err
		}
	}
	// With -trimpath, the old commits share compiled dependencies with the current build. Their own
	// packages are compiled without optimisation and debug information, which is faster.
	err = runInDir(ctx, tree, "go", "build", "-trimpath", "-buildvcs=false", "-gcflags=./...=-N -l -dwarf=false", "-ldflags=-w",
		"-o", out, "./cmd/tidegate", "./cmd/compat/...")
	if err != nil {
		return err
	}
	if err := os.Rename(tree, filepath.Join(out, "source")); err != nil {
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
