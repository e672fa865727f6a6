// Package manifest reads and writes documents (customers, protected blocks, routers, upstreams,
// policies, safeguards, detectors) as YAML or JSON. It derives the keys from the descriptors in
// proto/tidegate/v1, so a new field needs no change here. It checks only the syntax. The server
// validates the values, and Locate maps its errors back to a file and line.
//
// A file holds one or more documents, separated by lines of three hyphens. The key "kind" selects
// the document type, and all other keys are proto field names:
//
//	kind: Customer
//	id: uni-a
//	official: [203.0.113.0/24]
//
// JSON uses the same keys. The parser also accepts a list of documents, and the output of -o json,
// -o yaml and the REST API. It reports all problems at once, each with its file, line and column
// (see internal/config/strict).
//
// Its callers include `tidegate apply` and `tidegate plan`, the REST gateway, the web UI, and the
// commands that print -o yaml. Print works for any message.
package manifest

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"slices"
	"sync"

	"go.yaml.in/yaml/v4"
	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Document is a parsed document together with its location in a file.
type Document struct {
	Proto *pb.Document
	Kind  string // document kind, such as "Customer"
	Name  string
	part  *filePart
	index int // position among the part's documents
}

// filePart is a section of a file that is parsed on its own. The YAML trees of a long file would
// dominate memory use, so they are discarded after parsing. The function in the field trees parses
// the section again when a position is needed.
type filePart struct {
	file  strict.File
	trees func() []*yaml.Node
}

// Ref returns "kind/name", the form in which the server identifies documents.
func (d *Document) Ref() string { return d.Kind + "/" + d.Name }

// File returns the name of the file that contains the document.
func (d *Document) File() string { return d.part.file.Name }

// problemAt returns a Problem located at a field path such as "links[3].prefix". If the field is
// not in the file, it uses the nearest enclosing key, or else the start of the document.
func (d *Document) problemAt(field, text string) strict.Problem {
	n := strict.FindNode(d.part.trees()[d.index], field)
	return strict.Problem{File: d.part.file.Name, Line: n.Line, Column: n.Column, Key: field, Text: text}
}

// Load parses the documents in a file, in all files under a directory, or in stdin if path is "-".
// The result skipped lists the directory entries that were not read (see strict.Read). Errors in
// the content, including duplicate documents, are of type *strict.Error.
func Load(path string, stdin io.Reader) (docs []*Document, skipped []string, err error) {
	files, skipped, err := strict.Read(path, stdin)
	if err != nil {
		return nil, nil, err
	}
	docs, err = ParseFiles(files...)
	return docs, skipped, err
}

// Parse parses the documents in data. The argument name is the file name to use in error positions.
// Errors are of type *strict.Error.
func Parse(name string, data []byte) ([]*Document, error) {
	return ParseFiles(strict.File{Name: name, Data: data})
}

// ParseFiles is like Parse for several files. It returns an error if the same document appears more
// than once.
func ParseFiles(files ...strict.File) ([]*Document, error) {
	var docs []*Document
	all := &strict.Error{}
	first := map[string]*Document{}
	for _, f := range files {
		r := f.Reader()
		for _, d := range parseFile(r, f) {
			if same, twice := first[d.Ref()]; twice && d.Name != "" {
				// Documents without a name are skipped here, because the server reports them.
				r.AddProblem(d.part.trees()[d.index], "", "%s is defined twice, first at %s; remove one of them",
					d.Ref(), same.problemAt("", "").Position())
			} else {
				first[d.Ref()] = d
			}
			docs = append(docs, d)
		}
		if wrong, ok := errors.AsType[*strict.Error](r.Err()); ok {
			all.Problems = append(all.Problems, wrong.Problems...)
		}
	}
	if len(all.Problems) > 0 {
		return nil, all
	}
	return docs, nil
}

// Protos returns the protobuf messages of the documents, for use in a request.
func Protos(docs []*Document) []*pb.Document {
	out := make([]*pb.Document, len(docs))
	for i, d := range docs {
		out[i] = d.Proto
	}
	return out
}

// Locate converts a violation that the server reported into a Problem with a file and line. If the
// document is not in docs, the Problem has the document's name in place of a file name.
func Locate(docs []*Document, v *pb.FieldViolation) strict.Problem {
	text := reason.Violation{Problem: v.GetProblem(), Fix: v.GetFix()}.String()
	for _, d := range docs {
		if d.Ref() == v.GetDocument() {
			return d.problemAt(v.GetField(), text)
		}
	}
	return strict.Problem{File: v.GetDocument(), Key: v.GetField(), Text: text}
}

// parseFile parses the documents of one file and records problems in r. It parses the parts of a
// long file concurrently.
func parseFile(r *strict.Reader, f strict.File) []*Document {
	if isTable(f.Data) {
		r.AddProblem(nil, "", "this looks like a CSV table, but documents must be YAML or JSON; convert it with tidegate import table")
		return nil
	}
	files := f.Parts()
	parts, readers := make([][]*Document, len(files)), make([]*strict.Reader, len(files))
	var g errgroup.Group
	g.SetLimit(runtime.GOMAXPROCS(0))
	for i, f := range files {
		g.Go(func() error {
			readers[i] = f.Reader()
			parts[i], _ = parsePart(readers[i], f)
			return nil
		})
	}
	_ = g.Wait() // the readers hold the errors
	r.MergeProblems(readers...)
	docs := slices.Concat(parts...)
	if len(docs) == 0 && r.Err() == nil {
		r.AddProblem(nil, "", "there is no document in the file; begin one with kind: Customer, for example")
	}
	return docs
}

// parsePart parses one part of a file. It returns the documents and, at the same indexes, the YAML
// nodes that hold their keys.
func parsePart(r *strict.Reader, f strict.File) (docs []*Document, trees []*yaml.Node) {
	p := &filePart{f, sync.OnceValue(func() []*yaml.Node {
		_, trees := parsePart(f.Reader(), f)
		return trees
	})}
	for _, top := range r.Documents(f.Data) {
		for _, n := range unwrapDocuments(top) {
			m := &pb.Document{}
			if name, field, keys := decodeDocument(r, n, m.ProtoReflect(), ""); field != nil {
				docs = append(docs, &Document{m, string(field.Message().Name()), name, p, len(docs)})
				trees = append(trees, keys)
			}
		}
	}
	return docs, trees
}

// isTable reports whether the first line of data looks like the header of a CSV or tab-separated
// table.
func isTable(data []byte) bool {
	head, _, _ := bytes.Cut(strict.DecodeUnicode(data), []byte("\n"))
	return !bytes.ContainsAny(head, ":{[#") && max(bytes.Count(head, []byte(",")), bytes.Count(head, []byte(";")), bytes.Count(head, []byte("\t"))) > 1
}

// unwrapDocuments returns the document nodes in a top-level node. That node may be a single
// document, a list, or an API response whose only keys are "documents" or "document", and "read".
func unwrapDocuments(top *yaml.Node) []*yaml.Node {
	if top.Kind == yaml.MappingNode {
		var inside []*yaml.Node
		for i := 0; i+1 < len(top.Content); i += 2 {
			switch top.Content[i].Value {
			case "documents", "document":
				inside = strict.Items(top.Content[i+1])
			case "read":
			default:
				return []*yaml.Node{top}
			}
		}
		return inside
	}
	return strict.Items(top)
}
