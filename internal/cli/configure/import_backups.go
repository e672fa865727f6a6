package configure

import (
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/importer/routers"
	"github.com/tidegate/tidegate/internal/lib/format"
)

// routerBackups holds the routers that were parsed from saved router configurations, and the
// problems found in those files.
type routerBackups struct {
	routers []*routers.Router
	// problems lists the files and lines that could not be read. Each of them may hide a link.
	problems []importer.Finding
	// damageErr is the error for the first unreadable or truncated file, or nil if there is none.
	damageErr error
}

// incompleteError returns a usage error if the configurations had problems, because links may then
// be missing.
func (b routerBackups) incompleteError() error {
	if len(b.problems) == 0 {
		return nil
	}
	return &client.UsageError{Text: fmt.Sprintf("links may be missing: %s in the configurations (see above); save them again, or check manually and add --ignore TEXT",
		format.Plural(len(b.problems), "problem"))}
}

// printSubnets prints subnets. It omits an empty table if the configurations had problems, because
// that table would claim that all subnets are protected.
func (b routerBackups) printSubnets(p *output.Printer, subnets []routers.Subnet) error {
	if len(subnets) == 0 && len(b.problems) > 0 && p.Format == output.Table {
		return nil
	}
	return p.Subnets(subnets)
}

// readRouterBackups reads router configurations from the files, directories or standard input ("-")
// in args. It prints their problems, except those that contain one of the values of --ignore. It
// fails only if it finds no router at all.
func readRouterBackups(a *cli.App, args, ignore []string) (routerBackups, error) {
	var out routerBackups
	var names []string
	seen := map[string]bool{}
	for _, arg := range args {
		names = append(names, listBackupFiles(arg, seen)...)
	}
	// files maps a router's name to the file that defines it.
	files := map[string]string{}
	var damaged, duplicates []importer.Finding
	interfaces := 0
	for _, name := range names {
		all, findings, err := readRouterBackup(a, name)
		if len(all) == 0 && hasNonBackupName(name) {
			a.PrintNotice(name + " is skipped: it is not a router configuration")
			continue
		}
		if err != nil {
			damaged = append(damaged, importer.Finding{Text: err.Error()})
		}
		out.routers = append(out.routers, all...)
		out.problems = append(out.problems, findings...)
		for _, r := range all {
			if other := files[r.Name]; other != "" && other != name {
				duplicates = append(duplicates, importer.Finding{
					Place: name,
					Text:  fmt.Sprintf("%s is also defined in %s, and both files are read; remove the older file", r.Name, other),
				})
			}
			files[r.Name] = name
			interfaces += len(r.Interfaces)
		}
	}
	if len(damaged) > 0 {
		out.damageErr = &client.UsageError{Text: damaged[0].Text}
	}
	found := len(damaged) + len(out.problems)
	out.problems = slices.DeleteFunc(append(damaged, out.problems...), func(f importer.Finding) bool {
		return cli.IsIgnored(f, ignore)
	})
	printFindings(a, duplicates)
	printFindingsUpTo(a, out.problems, importer.MaxErrors, 0)
	if n := found - len(out.problems); n > 0 {
		a.PrintNotice(format.Plural(n, "problem") + " ignored")
	}
	if len(out.routers) == 0 {
		return out, &client.UsageError{Text: "there are no router configurations in " + strings.Join(args, " ")}
	}
	a.PrintNotice(fmt.Sprintf("%s with %s", format.Plural(len(out.routers), "router"), format.Plural(interfaces, "interface")))
	return out, nil
}

// hasNonBackupName reports whether a file is named like the notes and scripts that are often stored
// next to router backups. The content cannot decide this: a failed backup is empty or contains an
// error message, and must still be reported as a problem.
func hasNonBackupName(path string) bool {
	name := strings.ToLower(filepath.Base(path))
	stem, _, _ := strings.Cut(name, ".")
	stems := []string{"readme", "license", "licence", "changelog", "notes", "todo", "makefile"}
	// RANCID and Oxidized keep their router list in router.db.
	extensions := []string{".md", ".rst", ".adoc", ".html", ".pdf", ".png", ".sh", ".py", ".db"}
	return slices.Contains(stems, stem) || slices.Contains(extensions, filepath.Ext(name))
}

// readRouterBackup reads, decompresses and parses one configuration file, or standard input if name
// is "-".
func readRouterBackup(a *cli.App, name string) ([]*routers.Router, []importer.Finding, error) {
	in := a.Stdin
	if name == "-" {
		name = "standard input"
	} else {
		file, err := os.Open(name)
		if err != nil {
			return nil, nil, fmt.Errorf("cannot read a configuration: %w", err)
		}
		defer file.Close() //nolint:errcheck // only read
		defer a.StartProgress("reading " + name)()
		if info, err := file.Stat(); err == nil && info.IsDir() {
			return nil, nil, fmt.Errorf("the directory %s has no backups", name)
		}
		in = file
	}
	if strings.HasSuffix(name, ".gz") {
		unpacked, err := gzip.NewReader(in)
		if err != nil {
			return nil, nil, fmt.Errorf("cannot unpack %s: %w", name, err)
		}
		in = unpacked
	}
	data, err := io.ReadAll(io.LimitReader(in, routers.MaxSize+1))
	if err != nil {
		return nil, nil, fmt.Errorf("cannot read %s: %w", name, err)
	}
	if len(data) > routers.MaxSize {
		// The wording is fixed, because operators may pass a part of it to --ignore.
		return nil, nil, fmt.Errorf("%s is longer than %d MiB; save a file for each router", name, routers.MaxSize>>20)
	}
	return routers.Read(name, string(strict.DecodeUnicode(data)))
}

// listBackupFiles returns path if it is a file, or the files below it if it is a directory. It
// records visited directories in the map seen, and skips them the next time. It follows symbolic
// links, and skips hidden entries and RANCID's CVS directories. An empty or unreadable directory is
// returned like a file, so that reading it reports the cause.
func listBackupFiles(path string, seen map[string]bool) []string {
	entries, err := os.ReadDir(path)
	if path == "-" || err != nil || len(entries) == 0 {
		return []string{path}
	}
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return []string{path}
	}
	if seen[target] {
		return nil
	}
	seen[target] = true
	var names []string
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") || e.Name() == "CVS" {
			continue
		}
		name := filepath.Join(path, e.Name())
		if info, err := os.Stat(name); err != nil || info.IsDir() || info.Mode().IsRegular() {
			names = append(names, listBackupFiles(name, seen)...)
		}
	}
	slices.Sort(names)
	return names
}
