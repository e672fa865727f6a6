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

// ErrTooLong is the error for a file, or for all files of a directory together, that exceed MaxSize
// octets.
var ErrTooLong = fmt.Errorf("the input is larger than %d MiB; split it and pass one part at a time", MaxSize>>20)

// IsFile reports whether a file name has a YAML or JSON extension.
func IsFile(name string) bool {
	return slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(name)))
}

// File holds the content of a file, or of one part of it.
type File struct {
	Name       string
	Data       []byte
	lineOffset int // number of lines before this part
}

// Read reads a file, standard input if path is "-", or all YAML and JSON files under a directory.
// It follows symbolic links and reads each file once. It skips hidden files and directories,
// because editors and operating systems create them.
//
// The result skipped lists the entries that were not read although the user may have expected it.
// It includes hidden files only if they are YAML or JSON, and hidden directories only if they
// contain such files.
func Read(path string, stdin io.Reader) (files []File, skipped []string, err error) {
	names := []string{path}
	if info, err := os.Stat(path); path != "-" && err == nil && info.IsDir() {
		t := dirScan{seen: map[string]bool{}}
		if err := t.walk(path); err != nil {
			return nil, nil, fmt.Errorf("cannot read directory: %w", err)
		}
		for _, dir := range t.hiddenDirs {
			if t.hasUnreadFiles(dir) {
				t.skipped = append(t.skipped, dir)
			}
		}
		slices.Sort(t.skipped)
		names, skipped = t.files, t.skipped
		if len(names) == 0 {
			return nil, nil, &Error{[]Problem{{File: path, Text: "the directory has no .yaml, .yml or .json file"}}}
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
				_ = f.Close() // nothing was read yet
				return nil, nil, tooLong
			}
			in, end = f, f.Close
		}
		data, err := io.ReadAll(io.LimitReader(in, left+1)) // one extra byte reveals an overflow
		_ = end()                                           // the file was only read
		if err != nil {
			return nil, nil, fmt.Errorf("cannot read %q: %w", name, err)
		}
		left -= int64(len(data))
		if left < 0 {
			return nil, nil, tooLong
		}
		files = append(files, File{Name: name, Data: data})
	}
	return files, skipped, nil
}

// dirScan collects the files to read and the entries to skip under a directory.
type dirScan struct {
	files, skipped []string
	hiddenDirs     []string
	seen           map[string]bool // keyed by resolved path
}

// hasUnreadFiles reports whether a hidden directory contains YAML or JSON files that are not read
// under another name. In a Kubernetes volume, for example, they are read through symbolic links. It
// also returns true if the directory cannot be searched.
func (t *dirScan) hasUnreadFiles(dir string) bool {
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

// markSeen records a file or directory by its resolved path, and reports whether this is the first
// visit.
func (t *dirScan) markSeen(name string) (bool, error) {
	whole, err := filepath.EvalSymlinks(name)
	met := t.seen[whole]
	t.seen[whole] = true
	return !met, err
}

func (t *dirScan) walk(dir string) error {
	if first, err := t.markSeen(dir); err != nil || !first {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := filepath.Join(dir, e.Name())
		hidden := strings.HasPrefix(e.Name(), ".")
		isDocument := IsFile(e.Name())
		info, err := os.Stat(name)
		folder := err == nil && info.IsDir()
		// Editors and operating systems leave entries such as the dangling link .#a.yaml and
		// .DS_Store.
		clutter := hidden && (err != nil || !folder && !isDocument)
		unusable := err != nil || !info.Mode().IsRegular()
		switch {
		case clutter, e.Name() == ".git":
		case err != nil && isDocument:
			return err
		case folder && hidden:
			t.hiddenDirs = append(t.hiddenDirs, name)
		case folder:
			if err := t.walk(name); err != nil {
				return err
			}
		case unusable || hidden || !isDocument:
			t.skipped = append(t.skipped, name)
		default:
			first, err := t.markSeen(name)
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
