// Package rpki checks official prefixes against the validated ROA payloads (VRPs, RFC 6811) that
// rpki-client and Routinator write as JSON. The tidegate command calls Check. Its findings are only
// warnings, but a prefix that is listed for diversion and has no valid ROA is an error.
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
)

var errIncomplete = errors.New("not a complete VRP list; generate one with rpki-client -j, or with routinator vrps --format json")

var errTooLarge = fmt.Errorf("the file is larger than %d MiB; write it with rpki-client -j, or with routinator vrps --format json", maxSize>>20)

// vrp is a validated ROA payload. ASN is untyped because Routinator writes "AS65010" where
// rpki-client writes 65010.
type vrp struct {
	ASN       any    `json:"asn"`
	Prefix    string `json:"prefix"`
	MaxLength int    `json:"maxLength"`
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
// such a route would not be valid, it returns a *DiversionError.
func Check(file io.Reader, docs []*pb.Document, operator []uint32) ([]importer.Finding, error) {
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
	routes := diversionRoutes(docs)
	err := readVRPs(file, func(p netip.Prefix, maxLength int, asn uint32) error {
		for i := range routes {
			routes[i].recordVRP(p, maxLength, asn)
		}
		for q := range official.Subnets(p) {
			if !slices.Contains(origins[q], asn) {
				origins[q] = append(origins[q], asn)
			}
			if len(origins[q]) > maxOrigins {
				return fmt.Errorf("the ROAs of %s name more than %d AS numbers; check the validator's output", q, maxOrigins)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	out, err := diversionFindings(routes)
	if err != nil {
		return nil, err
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
	return out, nil
}

func formatASNs(list []uint32) string {
	var out []string
	for _, asn := range list {
		out = append(out, fmt.Sprintf("AS%d", asn))
	}
	return strings.Join(out, ", ")
}

// readVRPs calls f for each VRP in file. It streams the input, which may be large.
func readVRPs(file io.Reader, f func(p netip.Prefix, maxLength int, asn uint32) error) error {
	if file, ok := file.(fs.File); ok {
		if info, err := file.Stat(); err == nil && info.Size() > maxSize {
			return errTooLarge
		}
	}
	whole := &io.LimitedReader{R: file, N: maxSize + 1}
	value := &io.LimitedReader{R: strict.NewTextReader(whole)}
	err := decodeVRPs(value, f)
	switch {
	case whole.N <= 0:
		return errTooLarge
	case value.N <= 0:
		return fmt.Errorf("not a valid VRP list: a value is larger than %d MiB", maxValue>>20)
	}
	return err
}

// decodeVRPs parses JSON from the given reader and calls f for each element of the "roas" array. It
// resets the read limit before each value, because the decoder buffers a whole value in memory.
func decodeVRPs(in *io.LimitedReader, f func(p netip.Prefix, maxLength int, asn uint32) error) error {
	d := json.NewDecoder(in)
	d.UseNumber()
	n := 0
	for depth := 0; ; {
		in.N = maxValue
		token, err := d.Token()
		atEnd := errors.Is(err, io.EOF) && depth == 0
		switch {
		case atEnd && n > 0:
			return nil
		case depth > maxDepth:
			return fmt.Errorf("not a valid VRP list: it is nested more than %d levels deep", maxDepth)
		case err != nil:
			return errIncomplete
		case token == json.Delim('{') || token == json.Delim('['):
			depth++
		case token == json.Delim('}') || token == json.Delim(']'):
			depth--
		case depth == 1 && token == "roas":
			if _, err := d.Token(); err != nil { // Consume the array's opening bracket.
				continue
			}
			for d.More() {
				var v vrp
				in.N = maxValue
				err := d.Decode(&v)
				if _, malformed := errors.AsType[*json.SyntaxError](err); malformed || errors.Is(err, io.ErrUnexpectedEOF) {
					return fmt.Errorf("after %d VRPs (%w): %w", n, err, errIncomplete)
				}
				if err != nil {
					return fmt.Errorf("cannot read VRP %d: %w", n+1, err)
				}
				p, err := spelling.Prefix(v.Prefix)
				asn, wrong := spelling.ASN(fmt.Sprint(v.ASN))
				if err := errors.Join(err, wrong); err != nil {
					return fmt.Errorf("cannot read VRP %d: %w", n+1, err)
				}
				// Without a maximum length, only the prefix itself is authorized (RFC 9582).
				if err := f(p, cmp.Or(v.MaxLength, p.Bits()), asn); err != nil {
					return err
				}
				n++
			}
			depth++ // The next token is the array's closing bracket, which decrements depth again.
		}
	}
}
