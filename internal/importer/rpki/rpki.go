// Package rpki checks prefixes against the validated ROA payloads (VRPs, RFC 6811) and ASPAs that
// rpki-client and Routinator write as JSON. The tidegate command calls Check. Its findings are only
// warnings, but a diversion that other networks would reject is an error.
package rpki

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These limits apply to a VRP file.
const (
	maxSize = 512 << 20 // bytes
	// maxValue limits the size in bytes of one VRP or any other JSON value.
	maxValue   = 1 << 20
	maxDepth   = 32
	maxOrigins = 1000 // AS numbers per official prefix
	// maxAge is the age from which a file shows that its validator has stopped. Validators write theirs
	// at least once an hour.
	maxAge = 24 * time.Hour
)

var errIncomplete = errors.New("not a complete VRP list; generate one with rpki-client -j, or with routinator vrps --format json")

var errTooLarge = fmt.Errorf("the file is larger than %d MiB; write it with rpki-client -j, or with routinator vrps --format json", maxSize>>20)

// vrp is a validated ROA payload. ASN is untyped because Routinator writes "AS65010" where
// rpki-client writes 65010.
type vrp struct {
	ASN       any    `json:"asn"`
	Prefix    string `json:"prefix"`
	MaxLength int    `json:"maxLength"`
	Expires   expiry `json:"expires"`
}

// aspa is a validated ASPA payload, which lists the providers of an AS. The name of its first field
// differs between the validators, and its AS numbers are written as in vrp.
type aspa struct {
	Customer     any    `json:"customer"`      // Routinator
	CustomerASID any    `json:"customer_asid"` // rpki-client
	Providers    []any  `json:"providers"`
	Expires      expiry `json:"expires"`
}

// expiry is the Unix time at which an entry expires. Only rpki-client writes it, so it may be 0.
type expiry int64

func (e expiry) hasPassed(now time.Time) bool { return e != 0 && int64(e) <= now.Unix() }

// metadata tells when a validator wrote its file.
type metadata struct {
	BuildTime time.Time `json:"buildtime"` // rpki-client
	Generated int64     `json:"generated"` // Routinator, in Unix time
}

// A fileReader passes the entries of a validator's file that have not expired to its functions.
type fileReader struct {
	now     time.Time
	addVRP  func(p netip.Prefix, maxLength int, asn uint32) error
	addASPA func(customer uint32, providers []uint32)

	written       time.Time // zero if it is unknown
	vrps, expired int       // numbers of all VRPs, and of the expired ones
}

// Result is the outcome of a check that refuses no diversion.
type Result struct {
	Warnings []importer.Finding
	// WithoutROA holds the prefixes that are listed for diversion, and that no ROA covers.
	WithoutROA map[netip.Prefix]bool
}

// OperatorASNs returns the distinct AS numbers of the Router documents in docs.
func OperatorASNs(docs []*pb.Document) []uint32 {
	var out []uint32
	for _, d := range docs {
		if asn := d.GetRouter().GetAsn(); asn != 0 && !slices.Contains(out, asn) {
			out = append(out, asn)
		}
	}
	return out
}

// Check reads VRPs from file and compares them with the official prefixes in docs. It returns a
// warning for each prefix that no ROA covers, or whose ROAs authorize neither the customer's AS
// (from its tags) nor one of the operator's own AS numbers, which the argument operator lists. A
// ROA for a covering prefix counts regardless of its maximum length, because the addresses may be
// announced as part of that prefix.
//
// Check also validates the route of each prefix that an Upstream document lists for diversion. If
// other networks would reject such a route, it returns a *DiversionError.
//
// Entries that have expired at the time now do not count, and a file that is over a day old is an
// error.
func Check(file io.Reader, docs []*pb.Document, operator []uint32, now time.Time) (Result, error) {
	// This maps each official prefix to the AS numbers that may originate it.
	origins := map[netip.Prefix][]uint32{}
	var official bart.Lite
	for _, d := range docs {
		for _, text := range d.GetCustomer().GetOfficial() {
			if p, err := spelling.Prefix(text); err == nil {
				origins[p.Masked()] = nil
				official.Insert(p.Masked())
			}
		}
	}
	routes := newDiversions(docs)
	r := &fileReader{now: now, addASPA: routes.addASPA}
	r.addVRP = func(p netip.Prefix, maxLength int, asn uint32) error {
		routes.addVRP(p, maxLength, asn)
		for q := range official.Subnets(p) {
			if !slices.Contains(origins[q], asn) {
				origins[q] = append(origins[q], asn)
			}
			if len(origins[q]) > maxOrigins {
				return fmt.Errorf("the ROAs of %s name more than %d AS numbers; check the validator's output", q, maxOrigins)
			}
		}
		return nil
	}
	if err := r.read(file); err != nil {
		return Result{}, err
	}
	out, err := routes.findings()
	if err != nil {
		return Result{}, err
	}
	for _, d := range docs {
		c := d.GetCustomer()
		ours := slices.Concat(importer.ASNs(c), operator)
		for _, text := range c.GetOfficial() {
			p, err := spelling.Prefix(text)
			if err != nil {
				continue // The server reports invalid prefixes.
			}
			authorized := origins[p.Masked()]
			slices.Sort(authorized)
			switch {
			case len(authorized) == 0:
				out = append(out, importer.Finding{Place: "customer " + c.GetId(), Text: fmt.Sprintf("%s is unknown to the RPKI: no ROA covers it", text)})
			case len(ours) == 0:
				out = append(out, importer.Finding{Place: "customer " + c.GetId(), Text: fmt.Sprintf(
					"the ROAs of %s are for %s, but the expected AS is unknown: the customer has no tag such as as65010, and no Router has an AS number",
					text, formatASNs(authorized))})
			case !slices.ContainsFunc(authorized, func(asn uint32) bool { return asn != 0 && slices.Contains(ours, asn) }):
				// A ROA for AS 0 authorizes no origin (RFC 6483 section 4).
				out = append(out, importer.Finding{Place: "customer " + c.GetId(), Text: fmt.Sprintf("%s is invalid in the RPKI for %s: its ROAs are for %s", text, formatASNs(ours), formatASNs(authorized))})
			}
		}
	}
	return Result{Warnings: out, WithoutROA: routes.withoutROA()}, nil
}

func formatASNs(list []uint32) string {
	var out []string
	for _, asn := range list {
		out = append(out, fmt.Sprintf("AS%d", asn))
	}
	return strings.Join(out, ", ")
}

// read streams the file, which may be large. It fails if the file is outdated.
func (r *fileReader) read(file io.Reader) error {
	if file, ok := file.(fs.File); ok {
		info, err := file.Stat()
		if err == nil && info.Size() > maxSize {
			return errTooLarge
		}
		if err == nil && info.Mode().IsRegular() {
			r.written = info.ModTime() // The file's metadata takes precedence.
		}
	}
	whole := &io.LimitedReader{R: file, N: maxSize + 1}
	value := &io.LimitedReader{R: strict.NewTextReader(whole)}
	err := r.decode(value)
	switch {
	case whole.N <= 0:
		return errTooLarge
	case value.N <= 0:
		return fmt.Errorf("not a valid VRP list: a value is larger than %d MiB", maxValue>>20)
	case err != nil:
		return err
	case !r.written.IsZero() && r.now.Sub(r.written) > maxAge:
		return fmt.Errorf("the file is out of date: it was written at %s, over a day ago; %s", r.written.UTC().Format("2006-01-02 15:04 UTC"), outdatedRemedy)
	case r.expired == r.vrps:
		return errors.New("all ROAs in the file have expired; " + outdatedRemedy)
	}
	return nil
}

const outdatedRemedy = "check that the validator runs, and use a new file"

// decode parses the JSON of a validator. It resets the read limit before each value, because the decoder
// buffers a whole value in memory.
func (r *fileReader) decode(in *io.LimitedReader) error {
	d := json.NewDecoder(in)
	d.UseNumber()
	for depth := 0; ; {
		in.N = maxValue
		token, err := d.Token()
		atEnd := errors.Is(err, io.EOF) && depth == 0
		switch {
		case atEnd && r.vrps > 0:
			return nil
		case depth > maxDepth:
			return fmt.Errorf("not a valid VRP list: it is nested more than %d levels deep", maxDepth)
		case err != nil:
			return errIncomplete
		case token == json.Delim('{') || token == json.Delim('['):
			depth++
		case token == json.Delim('}') || token == json.Delim(']'):
			depth--
		case depth != 1:
		case token == "metadata":
			err = decodeValue(d, in, "the metadata", r.readMetadata)
		case token == "roas":
			err = decodeList(d, in, "VRP", r.readVRP)
		case token == "aspas":
			err = decodeList(d, in, "ASPA", r.readASPA)
		}
		if err != nil {
			return err
		}
	}
}

// decodeList calls f for each element of the next value, which is an array or null. The argument noun
// names an element in errors.
func decodeList[T any](d *json.Decoder, in *io.LimitedReader, noun string, f func(*T) error) error {
	switch open, err := d.Token(); {
	case err == nil && open == nil:
		return nil
	case err != nil || open != json.Delim('['):
		return errIncomplete
	}
	for n := 1; d.More(); n++ {
		if err := decodeValue(d, in, noun, f); err != nil {
			return fmt.Errorf("entry %d: %w", n, err)
		}
	}
	if _, err := d.Token(); err != nil {
		return errIncomplete
	}
	return nil
}

// decodeValue calls f with the next value.
func decodeValue[T any](d *json.Decoder, in *io.LimitedReader, noun string, f func(*T) error) error {
	var v T
	in.N = maxValue
	err := d.Decode(&v)
	if _, malformed := errors.AsType[*json.SyntaxError](err); malformed || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		return fmt.Errorf("cannot read %s (%w): %w", noun, err, errIncomplete)
	}
	if err == nil {
		err = f(&v)
	}
	if err != nil {
		return fmt.Errorf("cannot read %s: %w", noun, err)
	}
	return nil
}

func (r *fileReader) readMetadata(m *metadata) error {
	switch {
	case !m.BuildTime.IsZero():
		r.written = m.BuildTime
	case m.Generated != 0:
		r.written = time.Unix(m.Generated, 0)
	}
	return nil
}

func (r *fileReader) readVRP(v *vrp) error {
	p, err := spelling.Prefix(v.Prefix)
	asn, wrong := spelling.ASN(fmt.Sprint(v.ASN))
	if err := errors.Join(err, wrong); err != nil {
		return err
	}
	r.vrps++
	if v.Expires.hasPassed(r.now) {
		r.expired++
		return nil
	}
	// Without a maximum length, only the prefix itself is authorized (RFC 9582).
	return r.addVRP(p, cmp.Or(v.MaxLength, p.Bits()), asn)
}

func (r *fileReader) readASPA(a *aspa) error {
	customer := a.CustomerASID
	if customer == nil {
		customer = a.Customer
	}
	var asns []uint32
	for _, value := range append([]any{customer}, a.Providers...) {
		asn, err := spelling.ASN(fmt.Sprint(value))
		if err != nil {
			return err
		}
		asns = append(asns, asn)
	}
	if !a.Expires.hasPassed(r.now) {
		r.addASPA(asns[0], asns[1:])
	}
	return nil
}
