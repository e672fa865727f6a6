package strict

import (
	"os"
	"os/user"
	"path/filepath"
	"strings"
)

// ResolvePath resolves a path from a configuration file that is in the directory dir. It expands a leading
// ~ or ~USER to the home directory. It does not do so if dir has an entry with that literal name,
// because that entry may hold a node's data.
func ResolvePath(dir, path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	first, rest, _ := strings.Cut(path, "/")
	if name, ok := strings.CutPrefix(first, "~"); ok {
		if _, err := os.Lstat(filepath.Join(dir, first)); err != nil {
			if home := homeDir(name); home != "" {
				return filepath.Join(home, rest)
			}
		}
	}
	return filepath.Join(dir, path)
}

// homeDir returns the home directory of the named user, or of the current user if name is empty. It
// returns "" if the directory is unknown.
func homeDir(name string) string {
	if home, err := os.UserHomeDir(); name == "" && err == nil {
		return home
	}
	u, err := user.Current()
	if name != "" {
		u, err = user.Lookup(name)
	}
	if err != nil {
		return ""
	}
	return u.HomeDir
}
