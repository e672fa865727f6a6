package main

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
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/importer/netbox"
	"github.com/tidegate/tidegate/internal/importer/table"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const importLong = `Prints documents for the customers and links in a table, NetBox or router configurations. Nothing is changed until you apply them.

  tidegate import table customers.xlsx > customers.yaml
  tidegate plan -f customers.yaml
  tidegate apply -f customers.yaml

--apply does that in one step, without the review. With --server, the import is merged with the cluster's documents: it replaces only
customers from the same --source, and keeps fields that the source lacks, such as services. Customers that left the source are reported and kept.`

func (a *app) importCommand() *cobra.Command {
	return a.newCommandGroup("import", "turn a table, a NetBox or router configurations into documents", importLong,
		a.importTableCommand(), a.importNetBoxCommand(), a.importRoutersCommand())
}

// importFlags holds the flags that the import commands share.
type importFlags struct {
	source, dir, vrps string
	protect, apply    bool
	// noServerWarning explains the consequences of running the import without --server.
	noServerWarning string
}

// addProtectFlag adds the --protect flag, which is meant for unattended imports.
func (f *importFlags) addProtectFlag(c *cobra.Command) {
	c.Flags().BoolVar(&f.protect, "protect", false, "print no documents: protect at once what is not protected yet, and name what waits for a review")
}

func (f *importFlags) addFlags(c *cobra.Command, source string) {
	c.Flags().StringVar(&f.source, "source", source, "name of the source: a later import replaces what one of the same name wrote")
	c.Flags().StringVar(&f.dir, "dir", "", "write a file for each document into this directory")
	addVRPsFlag(c, &f.vrps)
	f.addProtectFlag(c)
	c.Flags().BoolVar(&f.apply, "apply", false, "print no documents: apply them, as tidegate apply would")
	f.noServerWarning = "the documents are not compared with those of the cluster: what was added to customers by hand would be lost, and customers that are gone are not named; set --server to compare"
}

func (a *app) importTableCommand() *cobra.Command {
	var f importFlags
	var columns []string
	var long strings.Builder
	long.WriteString("Reads a workbook (.xlsx) or separated values (CSV, TSV), - for standard input. Each row is a customer, or one more prefix or link of one. Links\n" +
		"may have a sheet of their own. Columns are found by their titles:\n\n")
	for _, one := range table.Fields() {
		fmt.Fprintf(&long, "  %-10s %s\n", one.Field, cmp.Or(strings.Join(one.Names[:min(len(one.Names), 6)], ", "), "(only with --column)"))
	}
	long.WriteString("\nFor other titles: --column TITLE=FIELD, or the letter of the column, such as --column F=link.")
	c := a.newCommand("table FILE", "print documents for the customers in a table", long.String(), exactArgs("FILE"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			mapped := map[string]table.Field{}
			for _, text := range columns {
				at := strings.LastIndex(text, "=")
				known := slices.ContainsFunc(table.Fields(), func(one table.Names) bool { return at > 0 && string(one.Field) == text[at+1:] })
				if !known {
					return &client.UsageError{Text: fmt.Sprintf("--column %q is not TITLE=FIELD; see tidegate import table --help", text)}
				}
				mapped[text[:at]] = table.Field(text[at+1:])
			}
			return a.runImport(ctx, p, &f, func([]*pb.Document) (*importer.Collection, error) {
				data, err := a.readTable(args[0])
				if err != nil {
					return nil, err
				}
				done := a.startProgress("reading " + args[0])
				out, err := table.Read(f.source, data, mapped)
				done()
				if err != nil {
					return nil, &client.UsageError{Text: args[0] + ": " + err.Error()}
				}
				return out, nil
			})
		})
	f.addFlags(c, "table")
	c.Flags().StringArrayVar(&columns, "column", nil, "TITLE=FIELD: what a column says; repeat it for several")
	return c
}

func (a *app) readTable(name string) ([]byte, error) {
	in := a.stdin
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
		return nil, &client.UsageError{Text: fmt.Sprintf("%s is longer than %d MiB; save the table with the customers alone", name, table.MaxSize>>20)}
	}
	return data, nil
}

const netboxLong = `Reads tenants, prefixes, IP addresses and AS numbers from a NetBox 4. A tenant is a customer, its prefixes are official prefixes. Links are the
prefixes with a role for links, and the subnets of router interfaces.

  export NETBOX_TOKEN=…                           or --token-file FILE
  tidegate import netbox https://netbox.example.net > customers.yaml

A selector is KEY=VALUE, with role, tag, status, vrf, group or tenant, or cf.NAME for a custom field. Of KEY=VALUE,KEY=VALUE both must hold; a flag that
is repeated takes what one of them takes. Requests go to the named host only, without a proxy.`

func (a *app) importNetBoxCommand() *cobra.Command {
	var f importFlags
	var tokenFile, capacity string
	var customers, official, links []string
	c := a.newCommand("netbox URL", "print documents for the tenants of a NetBox", netboxLong, exactArgs("URL"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			token := a.env("NETBOX_TOKEN")
			if tokenFile != "" {
				data, err := os.ReadFile(tokenFile)
				if err != nil {
					return &client.UsageError{Text: fmt.Sprintf("cannot read the token: %v", err)}
				}
				token = strict.Secret(data)
			}
			installFallbackRootCAs()
			c, err := netbox.New(args[0], token)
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
			return a.runImport(ctx, p, &f, func([]*pb.Document) (*importer.Collection, error) {
				defer a.startProgress("reading from " + args[0])()
				if !a.timeoutGiven {
					return netbox.Read(ctx, c, f.source, choice)
				}
				ctx, cancel := context.WithTimeoutCause(ctx, a.timeout, fmt.Errorf("--timeout %s has expired", a.timeout))
				defer cancel()
				return netbox.Read(ctx, c, f.source, choice)
			})
		})
	f.addFlags(c, "netbox")
	c.Flags().StringVar(&capacity, "capacity", "", "custom field of tenants with their capacity: cf.NAME, or cf.NAME:Mbps for bare numbers (default: cf.capacity)")
	c.Flags().StringVar(&tokenFile, "token-file", "", "file with the API token (default: NETBOX_TOKEN in the environment)")
	c.Flags().StringArrayVar(&customers, "customers", nil, "selector of the tenants that are customers (default: all with prefixes)")
	c.Flags().StringArrayVar(&official, "official", nil, "selector of the prefixes that are official prefixes (default: all of tenants that are no links, outside of VRFs)")
	c.Flags().StringArrayVar(&links, "links", nil, "selector of the prefixes that are links (default: "+strings.Join(netbox.DefaultLinks(), " or ")+")")
	return c
}

// runImport calls read to collect the data of an import source, and merges it with the existing
// documents. Depending on the flags, it prints, writes or applies the result. Warnings go to
// standard error.
func (a *app) runImport(ctx context.Context, p *output.Printer, f *importFlags, read func(known []*pb.Document) (*importer.Collection, error)) error {
	if !importer.IsName(f.source) {
		return &client.UsageError{Text: fmt.Sprintf("--source %q is not a name; write letters, digits, dots, dashes and underscores, a letter or digit first", f.source)}
	}
	if f.protect && (len(a.servers) == 0 || f.dir != "") {
		return &client.UsageError{Text: "--protect changes the documents of a cluster: set --server, and leave out --dir"}
	}
	hasConflictingFlag := f.dir != "" || f.protect
	if f.apply && (len(a.servers) == 0 || hasConflictingFlag) {
		return &client.UsageError{Text: "--apply changes the documents of a cluster: set --server, and leave out --dir and --protect"}
	}
	known, err := a.loadExistingDocuments(ctx, f.dir, f.noServerWarning, f.apply || f.protect)
	if err != nil {
		return err
	}
	found, err := read(known)
	if err != nil {
		return err
	}
	result := found.Documents(known)
	if f.protect {
		err = a.applyNewProtection(ctx, p, f.source, found, result, known)
	}
	if len(found.Wrong) > 0 {
		a.printFindingsUpTo(found.Doubts, importer.MaxWrong, found.MoreDoubts)
		lines := []string{"no documents, since " + format.Plural(len(found.Wrong), "thing") + " must be corrected first:"}
		for _, w := range found.Wrong {
			lines = append(lines, w.String())
		}
		if found.Full() {
			lines = append(lines, "the import stopped here; there may be more errors")
		}
		if _, printed := errors.AsType[*printedError](err); err != nil && !printed {
			return err
		}
		return &client.UsageError{Text: strings.Join(lines, "\n")}
	}
	a.printFindingsUpTo(found.Doubts, importer.MaxDoubts, found.MoreDoubts)
	switch {
	case err != nil:
		return err
	case f.protect:
		return a.printPendingReview(ctx, result)
	case len(result.Documents) > 0:
		return a.outputImport(ctx, p, f, result, known)
	case !found.LinksOnly:
		return &client.UsageError{Text: "there are no customers in it"}
	case !found.Incomplete:
		a.printNotice("the documents have all of it already")
	}
	return nil
}

// outputImport prints a summary of an import, and then prints its documents, writes them to --dir
// or applies them.
func (a *app) outputImport(ctx context.Context, p *output.Printer, f *importFlags, result *importer.Result, known []*pb.Document) error {
	counts := fmt.Sprintf("%s with %s and %s", format.Plural(result.Customers, "customer"), format.Plural(result.Official, "official prefix"), format.Plural(result.Links, "link"))
	if result.Protected > 0 {
		counts += fmt.Sprintf("; %s protected without a customer", format.Plural(result.Protected, "prefix"))
	}
	a.printNotice(counts)
	if len(result.Gone) > 0 {
		var refs []string
		for _, ref := range result.Gone {
			refs = append(refs, ref.GetKind()+"/"+ref.GetName())
		}
		files := ""
		if f.dir != "" {
			files = "delete the files in " + f.dir + ", and "
		}
		a.printNotice(fmt.Sprintf("%s of an earlier import %s not in the source any more, and %s in the cluster. To remove: %sadd to plan and apply --delete %s", format.Plural(len(refs), "document"),
			reason.Choose(len(refs), "is", "are"), reason.Choose(len(refs), "stays", "stay"), files, strings.Join(refs, ",")))
	}
	if err := a.printRPKIFindings(f.vrps, result.Documents, known); err != nil {
		return err
	}
	if f.apply {
		var w writeFlags
		return a.applyDocuments(ctx, p, &pb.ApplyRequest{RequestId: w.ensureRequestID(a), Reason: "import " + f.source, Documents: result.Documents}, nil)
	}
	if f.dir != "" {
		return a.writeDocumentFiles(f.dir, result.Documents)
	}
	if p.Format == output.Table {
		// The output is meant for "tidegate apply", which cannot read a table.
		p.Format = output.YAML
	}
	return p.Documents(&pb.ListDocumentsResponse{Documents: result.Documents})
}

// printFindings prints up to importer.MaxWarnings findings to standard error as a list.
func (a *app) printFindings(findings []importer.Finding) {
	a.printFindingsUpTo(findings, importer.MaxDoubts, 0)
}

// printFindingsUpTo prints up to limit findings to standard error, followed by the number of
// omitted ones. That number includes dropped, the count of findings that the importer has already
// discarded.
func (a *app) printFindingsUpTo(findings []importer.Finding, limit, dropped int) {
	_, width := a.terminalInfo(a.stderr)
	for _, f := range findings[:min(len(findings), limit)] {
		output.Paragraph(a.stderr, "  - ", f.String(), width)
	}
	if more := max(len(findings)-limit, 0) + dropped; more > 0 {
		fmt.Fprintf(a.stderr, "  - and %d more\n", more)
	}
}

// fetchCurrentDocuments fetches all documents from the leader, because merging with the documents
// of a lagging node would erase newer fields. If that fails and writes is false, it falls back to
// any node, unless --consistent is set. An import that does not write to the cluster therefore
// works without a leader.
func (a *app) fetchCurrentDocuments(ctx context.Context, c *client.Client, writes bool) ([]*pb.Document, error) {
	if a.consistent {
		return a.fetchAllDocuments(ctx, c)
	}
	documents, err := a.fetchAllDocuments(metadata.AppendToOutgoingContext(ctx, auth.Consistency, "linearizable"), c)
	if err == nil || writes {
		return documents, err
	}
	documents, err = a.fetchAllDocuments(ctx, c)
	if err == nil {
		a.printNotice("no leader answers, so the import is merged with documents that may be outdated: check it with tidegate plan")
	}
	return documents, err
}

// loadExistingDocuments returns the documents that an import is merged with: those of the cluster,
// if a server is set, and those in dir. A document in dir replaces the cluster's document of the
// same kind and name. Without a server, it prints noServerWarning.
func (a *app) loadExistingDocuments(ctx context.Context, dir, noServerWarning string, writes bool) ([]*pb.Document, error) {
	var out []*pb.Document
	if len(a.servers) > 0 {
		if err := a.withClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
			out, err = a.fetchCurrentDocuments(ctx, c, writes)
			return err
		}); err != nil {
			return nil, err
		}
	} else if noServerWarning != "" {
		a.printNotice("no server is named, so " + noServerWarning)
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "*.yaml")); dir == "" || len(files) == 0 {
		// Glob fails only for a malformed pattern.
		return out, nil
	}
	docs, _, err := manifest.Load(dir, nil)
	if err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	inDir := map[string]bool{}
	for _, d := range docs {
		inDir[d.Ref()] = true
	}
	out = slices.DeleteFunc(out, func(d *pb.Document) bool {
		kind, name, _ := output.Describe(d)
		return inDir[kind+"/"+name]
	})
	return append(out, manifest.Protos(docs)...), nil
}

// writeDocumentFiles writes each document to its own file in dir. It writes nothing if a target
// file contains other documents, or if a document is already defined in another file.
func (a *app) writeDocumentFiles(dir string, docs []*pb.Document) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("cannot make the directory: %w", err)
	}
	texts, files := map[string][]byte{}, map[string]string{}
	// Load fails for an empty directory, and loadExistingDocuments has already reported other
	// errors.
	present, _, _ := manifest.Load(dir, nil)
	for _, d := range present {
		files[d.Ref()] = d.File()
	}
	for _, d := range docs {
		kind, name, _ := output.Describe(d)
		file := filepath.Join(dir, name+".yaml")
		if other, found := files[kind+"/"+name]; found && filepath.Clean(other) != file {
			return &client.UsageError{Text: fmt.Sprintf("%s/%s is in %s and would be defined twice; move it to %s, or write into another directory", kind, name, other, file)}
		}
		old, _, err := manifest.Load(file, nil)
		switch {
		case err != nil && !errors.Is(err, os.ErrNotExist):
			return &client.UsageError{Text: err.Error()}
		case err == nil && (len(old) != 1 || old[0].Ref() != kind+"/"+name):
			return &client.UsageError{Text: fmt.Sprintf("%s has other documents than %s/%s and is not replaced; move them, or write into another directory", file, kind, name)}
		}
		var b strings.Builder
		if err := manifest.Write(&b, d); err != nil {
			return err
		}
		texts[file] = []byte(b.String())
	}
	for file, text := range texts {
		if err := os.WriteFile(file, text, 0o644); err != nil {
			return fmt.Errorf("cannot write a document: %w", err)
		}
	}
	a.printNotice(fmt.Sprintf("%s in %s", format.Plural(len(texts), "file"), dir))
	return nil
}
