package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/tidegate/tidegate/integration/upgrade"
)

// mainPackage is the package from which the tidegate binary is built.
const mainPackage = "./cmd/tidegate"

// Build builds a binary for each of the fields Binary, Previous and Faulty that is empty, writes it
// to dir, and sets the field. The previous binary is built from the parent of the current commit.
// Build fails if the clone lacks that commit, because the rolling upgrade cannot be tested without
// it.
func (c *Config) Build(ctx context.Context, dir string) error {
	top, err := runCommand(ctx, ".", "go", "list", "-m", "-f", "{{.Dir}}")
	if err != nil {
		return err
	}
	if c.Binary == "" {
		if c.Binary, err = buildBinary(ctx, top, filepath.Join(dir, "tidegate")); err != nil {
			return err
		}
	}
	if c.Faulty == "" {
		if c.Faulty, err = buildBinary(ctx, top, filepath.Join(dir, "tidegate-faulty"), "-tags", "faults"); err != nil {
			return err
		}
	}
	if c.NoUpgrade {
		c.Previous = c.Binary
	}
	if c.Previous == "" {
		if c.Previous, err = buildPrevious(ctx, top, dir); err != nil {
			return fmt.Errorf("cannot build the previous commit for the rolling upgrade (set FAULTS_PREVIOUS to use an existing binary): %w", err)
		}
	}
	return nil
}

// BuildForLife is like Build, but the previous binary is the last release.
func (c *Config) BuildForLife(ctx context.Context, dir string) error {
	if c.Previous == "" {
		release, err := upgrade.Build(ctx)
		if err != nil {
			return err
		}
		c.Previous = release.Tidegate
	}
	return c.Build(ctx, dir)
}

// buildPrevious builds the parent of the current commit of the repository in the directory top. It
// writes the binary to dir and returns its path.
func buildPrevious(ctx context.Context, top, dir string) (string, error) {
	commit, err := runCommand(ctx, top, "git", "-c", "safe.directory=*", "rev-parse", "--verify", "HEAD~1^{commit}")
	if err != nil {
		return "", fmt.Errorf("cannot find the parent commit (in a shallow clone, run git fetch --unshallow): %w", err)
	}
	tree := filepath.Join(dir, "previous")
	archive := tree + ".tar"
	if err := os.MkdirAll(tree, 0o700); err != nil {
		return "", fmt.Errorf("cannot create the source directory: %w", err)
	}
	if _, err := runCommand(ctx, top, "git", "-c", "safe.directory=*", "archive", "-o", archive, commit); err != nil {
		return "", err
	}
	if _, err := runCommand(ctx, tree, "tar", "-xf", archive); err != nil {
		return "", err
	}
	binary, err := buildBinary(ctx, tree, filepath.Join(dir, "tidegate-previous"))
	return binary, errors.Join(err, os.RemoveAll(tree), os.Remove(archive))
}

func buildBinary(ctx context.Context, in, out string, flags ...string) (string, error) {
	_, err := runCommand(ctx, in, "go", append(append([]string{"build", "-buildvcs=false", "-o", out}, flags...), mainPackage)...)
	return out, err
}

// runCommand runs a program in the given directory, with cgo disabled, and returns its trimmed
// standard output.
func runCommand(ctx context.Context, in, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = in, append(os.Environ(), "CGO_ENABLED=0")
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%w: %s", err, exit.Stderr)
	}
	if err != nil {
		return "", fmt.Errorf("cannot run %s %s: %w", name, strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(out)), nil
}
