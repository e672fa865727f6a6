package configure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/metadata"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/importer/netbox"
	"github.com/tidegate/tidegate/internal/importer/table"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const importLong = `Generates documents for the customers and links in a table, NetBox or router configurations.
Nothing is changed until you apply the documents.

  tidegate import table customers.xlsx > customers.yaml
  tidegate plan -f customers.yaml
  tidegate apply -f customers.yaml

An import changes only the values that its source has, so several sources and your own edits can
describe one customer. Customers and links that are no longer in the source are reported, but not
deleted. Without --server, the import cannot see the cluster's documents, and apply refuses its
result if that would erase anything.

--apply imports and applies in one step, without a review. It therefore refuses to guess. Correct the
source, or confirm a kind of guess with --accept:
`

// guessesHelp returns a list of the values of --accept, with their meanings.
func guessesHelp() string {
	var b strings.Builder
	for _, g := range importer.AllGuesses() {
		fmt.Fprintf(&b, "\n  %-17s %s", g.Guess, g.Meaning)
	}
	return b.String()
}

// ImportCommand returns the command "tidegate import".
func ImportCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("import", "generate documents from a table, NetBox or router configurations", importLong+guessesHelp(),
		importTableCommand(a), importNetBoxCommand(a), importRoutersCommand(a))
}

// importFlags holds the flags that the import commands share.
type importFlags struct {
	source, dir, vrps string
	protect, apply    bool
	accept            []string
	// noServerWarning explains the consequences of running the import without --server.
	noServerWarning string
}

// addProtectFlag adds the --protect flag, which is meant for unattended imports.
func (f *importFlags) addProtectFlag(c *cobra.Command) {
	c.Flags().BoolVar(&f.protect, "protect", false,
		"instead of printing documents, protect new links immediately and list the other changes for review")
}

func (f *importFlags) addFlags(c *cobra.Command, source string) {
	c.Flags().StringVar(&f.source, "source", source,
		"name of the import source; a later import with the same name replaces this one's official prefixes")
	c.Flags().StringVar(&f.dir, "dir", "", "write a file for each document into this directory")
	addVRPsFlag(c, &f.vrps)
	f.addProtectFlag(c)
	c.Flags().BoolVar(&f.apply, "apply", false, "apply the documents to the cluster instead of printing them")
	c.Flags().StringSliceVar(&f.accept, "accept", nil, "kinds of guess that --apply may make; tidegate import --help lists them")
	f.noServerWarning = "the import is not merged with the cluster's documents, " +
		"and apply will refuse it if it would erase anything; set --server to merge"
}

// acceptedGuesses parses the values of --accept.
func (f *importFlags) acceptedGuesses() ([]importer.Guess, error) {
	var out []importer.Guess
	for _, text := range f.accept {
		kind := importer.Guess(strings.TrimSpace(text))
		if !slices.ContainsFunc(importer.AllGuesses(), func(g importer.GuessMeaning) bool { return g.Guess == kind }) {
			return nil, &client.UsageError{Text: fmt.Sprintf("--accept %q is not a kind of guess; use one of these:%s", text, guessesHelp())}
		}
		out = append(out, kind)
	}
	return out, nil
}

func importTableCommand(a *cli.App) *cobra.Command {
	var f importFlags
	var columns, sheets []string
	var long strings.Builder
	long.WriteString("Reads an Excel workbook (.xlsx), a CSV or TSV file, or standard input (-). Each row is a customer,\n" +
		"or an additional prefix or link of a customer. Links may be on a separate sheet. Columns are\n" +
		"recognised by their titles:\n\n")
	for _, one := range table.Fields() {
		fmt.Fprintf(&long, "  %-10s %s\n", one.Field, cmp.Or(strings.Join(one.Names[:min(len(one.Names), 6)], ", "), "(only with --column)"))
	}
	long.WriteString("\nMap other titles with --column TITLE=FIELD, or use the column letter, as in --column F=link.\n" +
		"A letter applies to all sheets, unless you name one: --column 'Sheet2!F=link'. A column or sheet\n" +
		"that has subnets and is not read is refused, until you map it or set it to ignore.")
	c := a.NewCommand("table FILE", "print documents for the customers in a table", long.String(), cli.ExactArgs("FILE"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			mapped := map[string]table.Field{}
			for _, text := range columns {
				title, field, _ := strings.CutLast(text, "=")
				known := slices.ContainsFunc(table.Fields(), func(one table.Names) bool { return string(one.Field) == field })
				if title == "" || !known {
					return &client.UsageError{Text: fmt.Sprintf("--column %q is not TITLE=FIELD; see tidegate import table --help", text)}
				}
				mapped[title] = table.Field(field)
			}
			chosen := map[string]bool{}
			for _, text := range sheets {
				name, use, _ := strings.CutLast(text, "=")
				if name == "" || use != "read" && use != "ignore" {
					return &client.UsageError{Text: fmt.Sprintf("--sheet %q is not NAME=read or NAME=ignore", text)}
				}
				chosen[name] = use == "read"
			}
			return runImport(ctx, a, p, &f, func(known []*pb.Document) (*importer.Collection, error) {
				data, err := readTable(a, args[0])
				if err != nil {
					return nil, err
				}
				done := a.StartProgress("reading " + args[0])
				out, err := table.Read(f.source, data, table.Options{Columns: mapped, Sheets: chosen, Known: known})
				done()
				if err != nil {
					return nil, &client.UsageError{Text: args[0] + ": " + err.Error()}
				}
				return out, nil
			})
		})
	f.addFlags(c, "table")
	c.Flags().StringArrayVar(&columns, "column", nil, "map a column to a field, as TITLE=FIELD; repeatable")
	c.Flags().StringArrayVar(&sheets, "sheet", nil, "read a hidden sheet (NAME=read), or leave a sheet out (NAME=ignore); repeatable")
	return c
}

func readTable(a *cli.App, name string) ([]byte, error) {
	in := a.Stdin
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return nil, &client.UsageError{Text: fmt.Sprintf("cannot read the table: %v", err)}
		}
		defer file.Close() //nolint:errcheck // only read
		in = file
	}
	data, err := io.ReadAll(io.LimitReader(in, table.MaxSize+1))
	if err != nil {
		return nil, &client.UsageError{Text: fmt.Sprintf("cannot read the table: %v", err)}
	}
	if len(data) > table.MaxSize {
		return nil, &client.UsageError{Text: fmt.Sprintf("%s is larger than %d MiB; save a copy that contains only the customer table",
			name, table.MaxSize>>20)}
	}
	return data, nil
}

const netboxLong = `Reads tenants, prefixes, IP addresses and AS numbers from NetBox 4. Each tenant becomes a customer,
and its prefixes become official prefixes. Prefixes with a link role, and the subnets of router
interfaces, become links.

  export NETBOX_TOKEN=…                           or --token-file FILE
  tidegate import netbox https://netbox.example.net > customers.yaml

A selector is KEY=VALUE, where KEY is role, tag, status, vrf, group, tenant, or cf.NAME for a custom
field. Comma-separated conditions must all match (AND). If a flag is repeated, any of its selectors
may match (OR). Requests go only to the host in the URL, without a proxy. Beyond loopback, the
token is sent only with https, unless you add --allow-plaintext.`

func importNetBoxCommand(a *cli.App) *cobra.Command {
	var f importFlags
	var tokenFile, capacity string
	var customers, official, links []string
	var allowPlaintext bool
	c := a.NewCommand("netbox URL", "print documents for the tenants in NetBox", netboxLong, cli.ExactArgs("URL"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			token := a.Env("NETBOX_TOKEN")
			if tokenFile != "" {
				data, err := os.ReadFile(tokenFile)
				if err != nil {
					return &client.UsageError{Text: fmt.Sprintf("cannot read the token: %v", err)}
				}
				token = strict.ParseSecret(data)
				if token == "" {
					return &client.UsageError{Text: fmt.Sprintf("the token file %q is empty", tokenFile)}
				}
			}
			cli.InstallFallbackRootCAs()
			c, err := netbox.New(args[0], token, allowPlaintext)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			choice := netbox.Choice{Capacity: capacity}
			for _, one := range []struct {
				flag  string
				texts []string
				to    *[]netbox.Selector
			}{{"customers", customers, &choice.Customers}, {"official", official, &choice.Official}, {"links", links, &choice.Links}} {
				for _, text := range one.texts {
					s, err := netbox.ParseSelector(text)
					if err != nil {
						return &client.UsageError{Text: fmt.Sprintf("--%s: %v", one.flag, err)}
					}
					*one.to = append(*one.to, s)
				}
			}
			return runImport(ctx, a, p, &f, func([]*pb.Document) (*importer.Collection, error) {
				defer a.StartProgress("reading from " + c.String())()
				if !a.TimeoutGiven {
					return netbox.Read(ctx, c, f.source, choice)
				}
				ctx, cancel := context.WithTimeoutCause(ctx, a.Timeout, fmt.Errorf("--timeout %s has expired", a.Timeout))
				defer cancel()
				return netbox.Read(ctx, c, f.source, choice)
			})
		})
	f.addFlags(c, "netbox")
	c.Flags().StringVar(&capacity, "capacity", "",
		"tenant custom field that holds the capacity: cf.NAME, or cf.NAME:Mbps for numbers without a unit (default: cf.capacity)")
	c.Flags().BoolVar(&allowPlaintext, "allow-plaintext", false, "send the token to this URL without TLS, even beyond loopback")
	c.Flags().StringVar(&tokenFile, "token-file", "", "file with the API token (default: NETBOX_TOKEN in the environment)")
	c.Flags().StringArrayVar(&customers, "customers", nil,
		"selector of the tenants that are customers (default: all tenants with prefixes)")
	c.Flags().StringArrayVar(&official, "official", nil,
		"selector of the official prefixes (default: all tenant prefixes that are not links and not in a VRF)")
	c.Flags().StringArrayVar(&links, "links", nil, "selector of the prefixes that are links (default: "+strings.Join(netbox.DefaultLinks(), " or ")+")")
	return c
}

// validate checks the name of the source, and the combination of flags.
func (f *importFlags) validate(hasServer bool) error {
	if !importer.IsValidSourceName(f.source) {
		return &client.UsageError{Text: fmt.Sprintf("--source %q is not a valid name; "+
			"use letters, digits, dots, dashes and underscores, starting with a letter or digit", f.source)}
	}
	if f.protect && (!hasServer || f.dir != "") {
		return &client.UsageError{Text: "--protect changes the documents of a cluster: set --server, and omit --dir"}
	}
	hasConflictingFlag := f.dir != "" || f.protect
	if f.apply && (!hasServer || hasConflictingFlag) {
		return &client.UsageError{Text: "--apply changes the documents of a cluster: set --server, and omit --dir and --protect"}
	}
	return nil
}

// runImport calls the function read to collect the data of an import source, and merges the data
// with the existing documents. Depending on the flags, it prints, writes or applies the result.
// Warnings go to standard error.
func runImport(ctx context.Context, a *cli.App, p *output.Printer, f *importFlags, read func(known []*pb.Document) (*importer.Collection, error)) error {
	if err := f.validate(len(a.Servers) > 0); err != nil {
		return err
	}
	accepted, err := f.acceptedGuesses()
	if err != nil {
		return err
	}
	known, stored, err := loadExistingDocuments(ctx, a, f.dir, f.noServerWarning, f.apply || f.protect)
	if err != nil {
		return err
	}
	found, err := read(known)
	if err != nil {
		return err
	}
	result := found.Documents(known)
	switch {
	case f.apply:
		found.RefuseGuesses(accepted, known)
	case len(a.Servers) == 0:
		importer.MarkUnmerged(result.Documents, known)
	case f.dir != "":
		reportOutdatedFiles(found, stored, known, result.Documents)
	}
	if len(a.Servers) > 0 {
		importer.UnmarkUnmerged(result.Documents)
	}
	if f.protect {
		err = applyExtendedProtectedBlocks(ctx, a, p, f.source, found, result, known)
	}
	if len(found.Errors) > 0 {
		printFindingsUpTo(a, found.Doubts, importer.MaxErrors, found.DroppedWarnings)
		lines := []string{"no documents were generated; " + format.Plural(len(found.Errors), "error") + " must be corrected first:"}
		for _, w := range found.Errors {
			lines = append(lines, w.String())
		}
		if found.LimitReached() {
			lines = append(lines, "the import stopped here; there may be more errors")
		}
		if _, printed := errors.AsType[*cli.PrintedError](err); err != nil && !printed {
			return err
		}
		return &client.UsageError{Text: strings.Join(lines, "\n")}
	}
	printFindingsUpTo(a, found.Doubts, importer.MaxWarnings, found.DroppedWarnings)
	switch {
	case err != nil:
		return err
	case f.protect:
		return printDocumentsToReview(ctx, a, result)
	case len(result.Documents) > 0:
		return outputImport(ctx, a, p, f, result, known)
	case !found.LinksOnly:
		return &client.UsageError{Text: "the import source contains no customers"}
	case !found.Incomplete:
		a.PrintNotice("nothing to import: the documents are already up to date")
	}
	return nil
}

// outputImport prints a summary of an import, and then prints its documents, writes them to --dir
// or applies them.
func outputImport(ctx context.Context, a *cli.App, p *output.Printer, f *importFlags, result *importer.Result, known []*pb.Document) error {
	counts := fmt.Sprintf("%s with %s and %s", format.Plural(result.Customers, "customer"), format.Plural(result.Official, "official prefix"), format.Plural(result.Links, "link"))
	if result.Protected > 0 {
		counts += fmt.Sprintf("; %s protected without a customer", format.Plural(result.Protected, "prefix"))
	}
	a.PrintNotice(counts)
	if len(result.Gone) > 0 {
		var refs []string
		for _, ref := range result.Gone {
			refs = append(refs, ref.GetKind()+"/"+ref.GetName())
		}
		files := ""
		if f.dir != "" {
			files = "delete the files in " + f.dir + ", and "
		}
		a.PrintNotice(fmt.Sprintf("%s from an earlier import %s no longer in the source, but %s in the cluster. "+
			"To remove: %srun plan and apply with --delete %s", format.Plural(len(refs), "document"),
			reason.Choose(len(refs), "is", "are"), reason.Choose(len(refs), "stays", "stay"), files, strings.Join(refs, ",")))
	}
	if err := printRPKIFindings(a, f.vrps, result.Documents, known); err != nil {
		return err
	}
	if f.apply {
		var w cli.WriteFlags
		return applyDocuments(ctx, a, p, &pb.ApplyRequest{RequestId: w.EnsureRequestID(a), Reason: "import " + f.source, Documents: result.Documents}, nil)
	}
	if f.dir != "" {
		return writeDocumentFiles(a, f.dir, result.Documents)
	}
	if p.Format == output.Table {
		// The output is meant for "tidegate apply", which cannot read a table.
		p.Format = output.YAML
	}
	return p.Documents(&pb.ListDocumentsResponse{Documents: result.Documents})
}

// printFindings prints up to importer.MaxWarnings findings to standard error as a list.
func printFindings(a *cli.App, findings []importer.Finding) {
	printFindingsUpTo(a, findings, importer.MaxWarnings, 0)
}

// printFindingsUpTo prints findings to standard error, at most as many as the given limit, followed
// by the number of omitted ones. That number includes the argument dropped, which counts the
// findings that the importer has already discarded.
func printFindingsUpTo(a *cli.App, findings []importer.Finding, limit, dropped int) {
	_, width := a.TerminalInfo(a.Stderr)
	for _, f := range findings[:min(len(findings), limit)] {
		output.WriteWrapped(a.Stderr, "  - ", f.String(), width)
	}
	if more := max(len(findings)-limit, 0) + dropped; more > 0 {
		fmt.Fprintf(a.Stderr, "  - and %d more\n", more)
	}
}

// fetchCurrentDocuments fetches all documents from the leader, because merging with the documents
// of a lagging node would erase newer fields. If that fails, it falls back to any node, unless the
// argument writes is true or --consistent is set. An import that does not write to the cluster
// therefore works without a leader.
func fetchCurrentDocuments(ctx context.Context, a *cli.App, c *client.Client, writes bool) ([]*pb.Document, error) {
	if a.Consistent {
		return a.FetchAllDocuments(ctx, c)
	}
	documents, err := a.FetchAllDocuments(metadata.AppendToOutgoingContext(ctx, auth.Consistency, "linearizable"), c)
	if err == nil || writes {
		return documents, err
	}
	documents, err = a.FetchAllDocuments(ctx, c)
	if err == nil {
		a.PrintNotice("no leader is reachable, so the import is merged with documents that may be outdated: check it with tidegate plan")
	}
	return documents, err
}

// loadExistingDocuments returns the documents that an import is merged with: those of the cluster,
// if a server is set, and those in dir. A document in dir replaces the cluster's document of the
// same kind and name. The result stored holds only the cluster's documents. Without a server, it
// prints noServerWarning.
func loadExistingDocuments(ctx context.Context, a *cli.App, dir, noServerWarning string, writes bool) (known, stored []*pb.Document, err error) {
	if len(a.Servers) > 0 {
		if err := a.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
			stored, err = fetchCurrentDocuments(ctx, a, c, writes)
			return err
		}); err != nil {
			return nil, nil, err
		}
	} else if noServerWarning != "" {
		a.PrintNotice("no server is specified, so " + noServerWarning)
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "*.yaml")); dir == "" || len(files) == 0 {
		// Glob fails only for a malformed pattern.
		return stored, stored, nil
	}
	docs, _, err := manifest.Load(dir, nil)
	if err != nil {
		return nil, nil, &client.UsageError{Text: err.Error()}
	}
	inDir := map[string]bool{}
	for _, d := range docs {
		inDir[d.Ref()] = true
	}
	known = slices.DeleteFunc(slices.Clone(stored), func(d *pb.Document) bool {
		kind, name, _ := output.DescribeDocument(d)
		return inDir[kind+"/"+name]
	})
	return append(known, manifest.Protos(docs)...), stored, nil
}

// writeDocumentFiles writes each document to its own file in dir. It writes nothing if a target
// file contains other documents, or if a document is already defined in another file.
func writeDocumentFiles(a *cli.App, dir string, docs []*pb.Document) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("cannot create the directory: %w", err)
	}
	texts, files := map[string][]byte{}, map[string]string{}
	// Load fails for an empty directory, and loadExistingDocuments has already reported other
	// errors.
	present, _, _ := manifest.Load(dir, nil)
	kinds := map[string]string{} // the kind of document that NAME.yaml is for, by name
	for _, d := range present {
		files[d.Ref()] = d.File()
		if kind, name, _ := strings.Cut(d.Ref(), "/"); filepath.Clean(d.File()) == filepath.Join(dir, name+".yaml") {
			kinds[name] = kind
		}
	}
	for _, d := range docs {
		kind, name, _ := output.DescribeDocument(d)
		file := filepath.Join(dir, name+".yaml")
		// Documents of different kinds may have the same name. No name contains a plus sign.
		fileWithKind := filepath.Join(dir, name+"+"+kind+".yaml")
		if cmp.Or(kinds[name], kind) != kind || filepath.Clean(files[kind+"/"+name]) == fileWithKind {
			file = fileWithKind
		} else {
			kinds[name] = kind
		}
		if other, found := files[kind+"/"+name]; found && filepath.Clean(other) != file {
			return &client.UsageError{Text: fmt.Sprintf("%s/%s is in %s and would be defined twice; move it to %s, or write into another directory", kind, name, other, file)}
		}
		old, _, err := manifest.Load(file, nil)
		switch {
		case err != nil && !errors.Is(err, os.ErrNotExist):
			return &client.UsageError{Text: err.Error()}
		case err == nil && (len(old) != 1 || old[0].Ref() != kind+"/"+name):
			return &client.UsageError{Text: fmt.Sprintf("%s contains documents other than %s/%s and was not overwritten; "+
				"move them, or write into another directory", file, kind, name)}
		}
		var b strings.Builder
		if err := manifest.Write(&b, d); err != nil {
			return err
		}
		texts[file] = []byte(b.String())
	}
	for file, text := range texts {
		if err := writeDocumentFile(file, text); err != nil {
			return fmt.Errorf("cannot write a document: %w", err)
		}
	}
	a.PrintNotice(fmt.Sprintf("wrote %s in %s", format.Plural(len(texts), "file"), dir))
	return nil
}

// writeDocumentFile writes a file that only its owner can read, because documents contain contacts.
// It also restricts a file that already exists.
func writeDocumentFile(name string, text []byte) error {
	if err := os.Chmod(name, 0o600); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return os.WriteFile(name, text, 0o600)
}
