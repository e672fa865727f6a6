package strict

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// ErrTooLong says that a file, or all files of a directory together, have more than MaxSize octets.
var ErrTooLong = fmt.Errorf("this is longer than %d MiB; split it, and give one part after the other", MaxSize>>20)

// IsFile reports whether a name is that of a file in YAML or JSON.
func IsFile(name string) bool {
	return slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(name)))
}

// File is a file that was read, or a part of one.
type File struct {
	Name string
	Data []byte
	line int // how many lines of the file stand before it
}

// Read reads a file, standard input for "-", or a directory: all files below it whose names are those of YAML or JSON, each once.
// Links are followed. Hidden folders are left out, and hidden files, since editors and systems leave such files there. What may
// have been meant and was not read is in passed: hidden files and folders only if there is YAML or JSON in them.
func Read(path string, stdin io.Reader) (files []File, passed []string, err error) {
	names := []string{path}
	if info, err := os.Stat(path); path != "-" && err == nil && info.IsDir() {
		t := tree{seen: map[string]bool{}}
		if err := t.walk(path); err != nil {
			return nil, nil, fmt.Errorf("cannot read directory: %w", err)
		}
		for _, dir := range t.hidden {
			if t.unread(dir) {
				t.passed = append(t.passed, dir)
			}
		}
		slices.Sort(t.passed)
		if names, passed = t.files, t.passed; len(names) == 0 {
			return nil, nil, &Error{[]Problem{{File: path, Text: "there is no file in the directory that ends in .yaml, .yml or .json"}}}
		}
	}
	slices.Sort(names)
	left := int64(MaxSize)
	tooLong := fmt.Errorf("%s: %w", path, ErrTooLong)
	for _, name := range names {
		in, end := stdin, func() error { return nil }
		if name != "-" {
			f, err := os.Open(name)
			if err != nil {
				return nil, nil, fmt.Errorf("cannot read file: %w", err)
			}
			if info, err := f.Stat(); err == nil && info.Size() > left {
				_ = f.Close() // nothing was read
				return nil, nil, tooLong
			}
			in, end = f, f.Close
		}
		data, err := io.ReadAll(io.LimitReader(in, left+1)) // one more is enough to see that it is too long
		_ = end()                                           // only read
		if err != nil {
			return nil, nil, fmt.Errorf("cannot read %q: %w", name, err)
		}
		if left -= int64(len(data)); left < 0 {
			return nil, nil, tooLong
		}
		files = append(files, File{Name: name, Data: data})
	}
	return files, passed, nil
}

// tree is what stands below a directory.
type tree struct {
	files, passed []string
	hidden        []string        // folders
	seen          map[string]bool // by the path without links
}

// unread reports whether a hidden folder has files in YAML or JSON that were not read by another name, as those of a Kubernetes volume
// are. One that cannot be searched may have some.
func (t *tree) unread(dir string) bool {
	found := false
	whole, err := filepath.EvalSymlinks(dir)
	if err == nil {
		err = filepath.WalkDir(whole, func(name string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() || !IsFile(name) {
				return err
			}
			if file, err := filepath.EvalSymlinks(name); err != nil || !t.seen[file] {
				found = true
				return fs.SkipAll
			}
			return nil
		})
	}
	return found || err != nil
}

// first reports whether a file or folder was not met before, under this name or another.
func (t *tree) first(name string) (bool, error) {
	whole, err := filepath.EvalSymlinks(name)
	met := t.seen[whole]
	t.seen[whole] = true
	return !met, err
}

func (t *tree) walk(dir string) error {
	if first, err := t.first(dir); err != nil || !first {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := filepath.Join(dir, e.Name())
		hidden := strings.HasPrefix(e.Name(), ".")
		ours := IsFile(e.Name())
		info, err := os.Stat(name)
		folder := err == nil && info.IsDir()
		// Editors and operating systems leave entries such as the dangling link .#a.yaml and .DS_Store.
		clutter := hidden && (err != nil || !folder && !ours)
		unusable := err != nil || !info.Mode().IsRegular()
		switch {
		case clutter, e.Name() == ".git":
		case err != nil && ours:
			return err
		case folder && hidden:
			t.hidden = append(t.hidden, name)
		case folder:
			if err := t.walk(name); err != nil {
				return err
			}
		case unusable || hidden || !ours:
			t.passed = append(t.passed, name)
		default:
			first, err := t.first(name)
			if err != nil {
				return err
			}
			if first {
				t.files = append(t.files, name)
			}
		}
	}
	return nil
}
