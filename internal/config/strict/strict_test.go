package strict_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// TestReadVisitsEachDocumentFileOnce checks that Read reads each YAML and JSON file under a
// directory once, despite symbolic links, and lists the skipped entries that the user may have
// expected it to read.
func TestReadVisitsEachDocumentFileOnce(t *testing.T) {
	dir := t.TempDir()
	// Each file contains its own name, which shows below which files were read.
	for _, name := range []string{
		"a.yaml", "b.YAML", "c.Yml", "d.json", "sub/e.yml", ".git/f.yaml", ".g.yaml", "._a.yaml", ".DS_Store", "a.yaml~", "h.csv", "elsewhere/..data/i.yaml",
		".generated/deep/j.yaml", ".empty/k.txt",
	} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(name), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	// The links give second paths to some files, form loops, or point nowhere.
	for link, to := range map[string]string{
		"linked": "elsewhere", "loop": ".", "same.yaml": "a.yaml", ".#a.yaml": "anna@noc.4711", "elsewhere/i.yaml": "..data/i.yaml", "sub/up": "../sub", "README": "nowhere",
	} {
		if err := os.Symlink(to, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	files, passed, err := strict.Read(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range files {
		got = append(got, string(f.Data))
	}
	if diff := cmp.Diff([]string{"a.yaml", "b.YAML", "c.Yml", "d.json", "elsewhere/..data/i.yaml", "sub/e.yml"}, got); diff != "" {
		t.Errorf("files (-want +got):\n%s", diff)
	}
	for i := range passed {
		passed[i] = strings.TrimPrefix(passed[i], dir+"/")
	}
	if diff := cmp.Diff([]string{"._a.yaml", ".g.yaml", ".generated", "README", "a.yaml~", "h.csv"}, passed); diff != "" {
		t.Errorf("skipped (-want +got):\n%s", diff)
	}
	// A dangling link is an error if its name is that of a document file.
	if err := os.Symlink("nowhere", filepath.Join(dir, "lost.yaml")); err != nil {
		t.Fatal(err)
	}
	if _, _, err := strict.Read(dir, nil); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Read(directory with a dangling .yaml link) error = %v, want os.ErrNotExist", err)
	}
}

// TestParseSecretStripsEncodingAndLineBreaks checks that ParseSecret removes the line endings,
// byte-order marks and UTF-16 encoding that editors and PowerShell add, and does not convert binary
// secrets.
func TestParseSecretStripsEncodingAndLineBreaks(t *testing.T) {
	// The byte-order marks are EF BB BF for UTF-8, and FF FE or FE FF for UTF-16.
	for in, want := range map[string]string{
		"key\n": "key", "key\r\n": "key", " key ": " key ", "\xef\xbb\xbfkey\r\n": "key", "\xff\xfek\x00e\x00y\x00\n\x00": "key", "\xfe\xff\x00k\x00e\x00y": "key",
		"k\xfcy": "k\xfcy", "\x00\x8f\x13\x07": "\x00\x8f\x13\x07", "\x00\x61\x4e\x2d\x81\x33\n": "\x00\x61\x4e\x2d\x81\x33",
		"\xff\xfe\x2d\x4e": "中", "€": "€",
	} {
		if got := strict.ParseSecret([]byte(in)); got != want {
			t.Errorf("ParseSecret(%q) = %q, want %q", in, got, want)
		}
	}
}

// TestDocumentsReadsLongJSONLineQuickly checks that JSON on a single long line does not take
// quadratic time, and that columns count characters instead of bytes.
func TestDocumentsReadsLongJSONLineQuickly(t *testing.T) {
	const count = 30_000
	entry := `{"a":"` + strings.Repeat("é", 50) + `"}`
	data := "[" + strings.Repeat(entry+",", count) + entry + "]"
	r, began := strict.NewReader("f"), time.Now()
	docs := r.Documents([]byte(data))
	if err := r.Err(); err != nil || len(docs) != 1 || len(docs[0].Content) != count+1 {
		t.Fatalf("Documents() = %d documents, error %v; want one list of %d entries", len(docs), err, count+1)
	}
	if took := time.Since(began); took > 20*time.Second {
		// Normally under a second; minutes if each key rescans the line.
		t.Errorf("reading %d bytes took %s, want at most 20s", len(data), took)
	}
	last := docs[0].Content[count]
	if want := 2 + count*len([]rune(entry+",")); last.Line != 1 || last.Column != want {
		t.Errorf("the last entry is at %d:%d, want 1:%d", last.Line, last.Column, want)
	}
}

// FuzzLoad checks that Load either succeeds or returns a *strict.Error with 1 to 100 problems.
func FuzzLoad(f *testing.F) {
	for _, s := range []string{"a: 1\nb: [x, y]\nc: 3h20\n", "{\"a\": 1, \"d\": {\"e\": true}}", "b: &x [*x]\n", "<<: {a: 2}\n", "a:\u00a01\n", "\xff\xfea\x00", "[[[[", "a: 1\n---\na: 2\n", "d: null\nb:\n"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var out struct {
			A uint8         `yaml:"a"`
			B []string      `yaml:"b"`
			C time.Duration `yaml:"c"`
			D *struct {
				E bool `yaml:"e"`
			} `yaml:"d"`
		}
		err := strict.Load("f", data, &out)
		if wrong, ok := errors.AsType[*strict.Error](err); err != nil && (!ok || len(wrong.Problems) == 0 || len(wrong.Problems) > 100) {
			t.Errorf("Load() error = %v, want a *strict.Error with 1 to 100 problems", err)
		}
	})
}
