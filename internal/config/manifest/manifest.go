// Package manifest reads and writes documents (customers, protected blocks, routers, upstreams, policies, safeguards, detectors) as YAML.
// It owns the form of the files: which keys there are comes from the descriptors of proto/tidegate/v1, so that a new
// field needs no change here. It checks form only; what the values mean is judged by the server, whose answer Locate
// maps back to file and line.
//
// A file holds one or several documents, separated by lines of three hyphens. The key kind selects what a document
// is; all other keys are the proto field names:
//
//	kind: Customer
//	id: uni-a
//	official: [203.0.113.0/24]
//
// JSON has the same keys. A list of documents is taken, too, and what the product prints with -o json, -o yaml or over REST. All
// that is wrong is reported, each with file, line and column (internal/config/strict).
//
// Callers are `tidegate apply`, `plan`, and everything that prints -o yaml (Print works for every message).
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

// Document is one document and where it stands.
type Document struct {
	Proto *pb.Document
	Kind  string // as in a DocumentRef, e.g. "Customer"
	Name  string
	part  *part
	at    int // which one it is of its part
}

// part is a part of a file. The trees of a long file take more memory than all else, so that they are made again for those who ask
// where something stands.
type part struct {
	file  strict.File
	trees func() []*yaml.Node
}

// Ref returns kind/name, as the server names documents.
func (d *Document) Ref() string { return d.Kind + "/" + d.Name }

// File returns the name of the file that has the document.
func (d *Document) File() string { return d.part.file.Name }

// problem is one about a field, given its path, such as "links[3].prefix". That of a field that is not in the file stands at what
// contains it, in the end at the begin of the document.
func (d *Document) problem(field, text string) strict.Problem {
	n := strict.Find(d.part.trees()[d.at], field)
	return strict.Problem{File: d.part.file.Name, Line: n.Line, Column: n.Column, Key: field, Text: text}
}

// Load reads a file, or all files of a directory, or, for "-", stdin; passed is what lies in the directory and was not read (see
// strict.Read). Errors about what is written are of type *strict.Error; a document that stands twice is one of them.
func Load(path string, stdin io.Reader) (docs []*Document, passed []string, err error) {
	files, passed, err := strict.Read(path, stdin)
	if err != nil {
		return nil, nil, err
	}
	docs, err = ParseFiles(files...)
	return docs, passed, err
}

// Parse reads the documents in data. The name stands in positions. Errors are of type *strict.Error.
func Parse(name string, data []byte) ([]*Document, error) {
	return ParseFiles(strict.File{Name: name, Data: data})
}

// ParseFiles is Parse for several files. A document may stand in one of them only.
func ParseFiles(files ...strict.File) ([]*Document, error) {
	var docs []*Document
	all := &strict.Error{}
	first := map[string]*Document{}
	for _, f := range files {
		r := f.Reader()
		for _, d := range documents(r, f) {
			if same, twice := first[d.Ref()]; twice && d.Name != "" { // the server says that a name is missing
				r.Problem(d.part.trees()[d.at], "", "%s stands twice, first at %s; remove one of the two", d.Ref(), same.problem("", "").Place())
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

// Sample is a small part of some files.
type Sample struct {
	Text      []byte
	Documents []*pb.Document // those in Text
	Share     float64        // of the text of all files
}

// ParseSample parses about size octets of the files. What is wrong in them is passed over.
func ParseSample(files []strict.File, size int) Sample {
	pieces, share := strict.Sample(files, size)
	s := Sample{Share: share}
	for _, f := range pieces {
		docs, _ := read(f.Reader(), f)
		s.Text = append(s.Text, f.Data...)
		s.Documents = append(s.Documents, Protos(docs)...)
	}
	return s
}

// Protos returns the documents as a request holds them.
func Protos(docs []*Document) []*pb.Document {
	out := make([]*pb.Document, len(docs))
	for i, d := range docs {
		out[i] = d.Proto
	}
	return out
}

// Locate returns the server's violation with its place in the files. One about a document that is in none of them has the name of
// that document for a place.
func Locate(docs []*Document, v *pb.FieldViolation) strict.Problem {
	text := reason.Violation{Problem: v.GetProblem(), Fix: v.GetFix()}.String()
	for _, d := range docs {
		if d.Ref() == v.GetDocument() {
			return d.problem(v.GetField(), text)
		}
	}
	return strict.Problem{File: v.GetDocument(), Key: v.GetField(), Text: text}
}

// documents reads those of one file.
func documents(r *strict.Reader, f strict.File) []*Document {
	if isTable(f.Data) {
		r.Problem(nil, "", "this is a table, as spreadsheets save them (CSV), and documents are YAML or JSON; turn it into documents with tidegate import table")
		return nil
	}
	files := f.Parts()
	parts, readers := make([][]*Document, len(files)), make([]*strict.Reader, len(files))
	var g errgroup.Group
	g.SetLimit(runtime.GOMAXPROCS(0))
	for i, f := range files {
		g.Go(func() error {
			readers[i] = f.Reader()
			parts[i], _ = read(readers[i], f)
			return nil
		})
	}
	_ = g.Wait() // what is wrong is in the readers
	r.Add(readers...)
	docs := slices.Concat(parts...)
	if len(docs) == 0 && r.Err() == nil {
		r.Problem(nil, "", "there is no document in the file; begin one with kind: Customer, for example")
	}
	return docs
}

// read reads a part of a file, and returns the keys of each document with it.
func read(r *strict.Reader, f strict.File) (docs []*Document, trees []*yaml.Node) {
	p := &part{f, sync.OnceValue(func() []*yaml.Node {
		_, trees := read(f.Reader(), f)
		return trees
	})}
	for _, top := range r.Documents(f.Data) {
		for _, n := range listed(top) {
			m := &pb.Document{}
			if name, field, keys := document(r, n, m.ProtoReflect(), ""); field != nil {
				docs = append(docs, &Document{m, string(field.Message().Name()), name, p, len(docs)})
				trees = append(trees, keys)
			}
		}
	}
	return docs, trees
}

// isTable reports whether the first line is the head of a table.
func isTable(data []byte) bool {
	head, _, _ := bytes.Cut(strict.Decode(data), []byte("\n"))
	return !bytes.ContainsAny(head, ":{[#") && max(bytes.Count(head, []byte(",")), bytes.Count(head, []byte(";")), bytes.Count(head, []byte("\t"))) > 1
}

// listed returns the documents of a list, and of an answer of the API: one that has documents or a document, and says besides what
// was read.
func listed(top *yaml.Node) []*yaml.Node {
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
