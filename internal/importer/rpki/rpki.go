// Package rpki compares official space with the validated ROA payloads (VRPs) that rpki-client and Routinator write as JSON (RFC 6811). What
// it finds are warnings: a mitigation never waits for the RPKI.
package rpki

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"slices"
	"strings"

	"github.com/gaissmai/bart"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The limits of a file.
const (
	maxSize    = 512 << 20 // bytes
	maxValue   = 1 << 20   // bytes of one VRP or other value
	maxDepth   = 32
	maxOrigins = 1000 // AS numbers for one official prefix
)

var errTooLarge = fmt.Errorf("the file is larger than %d MiB; write it with rpki-client -j, or with routinator vrps --format json", maxSize>>20)

// vrp is a validated ROA payload, but for its maximum length. Routinator writes AS65010 where rpki-client writes 65010.
type vrp struct {
	ASN    any    `json:"asn"`
	Prefix string `json:"prefix"`
}

// Operators are the AS numbers of the operator: those of its routers.
func Operators(docs []*pb.Document) []uint32 {
	var out []uint32
	for _, d := range docs {
		if asn := d.GetRouter().GetAsn(); asn != 0 && !slices.Contains(out, asn) {
			out = append(out, asn)
		}
	}
	return out
}

// Check warns of official prefixes that neither the customer's AS, which its tags name, nor one of the operator's may originate, and of those
// that no ROA covers. A ROA for a larger prefix counts, whatever its maximum length: the space may be announced as part of that prefix.
func Check(file io.Reader, docs []*pb.Document, operator []uint32) ([]importer.Finding, error) {
	space := map[netip.Prefix][]uint32{} // who may originate what
	var official bart.Lite
	for _, d := range docs {
		for _, text := range d.GetCustomer().GetOfficial() {
			if p, err := spelling.Prefix(text); err == nil {
				space[p.Masked()] = nil
				official.Insert(p.Masked())
			}
		}
	}
	err := read(file, func(p netip.Prefix, asn uint32) error {
		for q := range official.Subnets(p) {
			if !slices.Contains(space[q], asn) {
				space[q] = append(space[q], asn)
			}
			if len(space[q]) > maxOrigins {
				return fmt.Errorf("the ROAs of %s name more than %d AS numbers; check the validator's output", q, maxOrigins)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	var out []importer.Finding
	for _, d := range docs {
		c := d.GetCustomer()
		ours := slices.Concat(importer.ASNs(c), operator)
		for _, text := range c.GetOfficial() {
			p, err := spelling.Prefix(text)
			if err != nil {
				continue // the server says what is wrong with it
			}
			may := space[p.Masked()]
			slices.Sort(may)
			switch {
			case len(may) == 0:
				out = append(out, importer.Finding{Place: "customer " + c.GetId(), Text: fmt.Sprintf("%s is unknown to the RPKI: no ROA covers it", text)})
			case len(ours) == 0:
				out = append(out, importer.Finding{Place: "customer " + c.GetId(), Text: fmt.Sprintf("the ROAs of %s are for %s; no tag such as as65010 says the customer's AS, and no Router yours", text, systems(may))})
			case !slices.ContainsFunc(may, func(asn uint32) bool { return asn != 0 && slices.Contains(ours, asn) }): // AS 0: nobody may (RFC 6483 section 4)
				out = append(out, importer.Finding{Place: "customer " + c.GetId(), Text: fmt.Sprintf("%s is invalid in the RPKI for %s: its ROAs are for %s", text, systems(ours), systems(may))})
			}
		}
	}
	return out, nil
}

func systems(list []uint32) string {
	var out []string
	for _, asn := range list {
		out = append(out, fmt.Sprintf("AS%d", asn))
	}
	return strings.Join(out, ", ")
}

// read calls f for each VRP of the file, which may be long.
func read(file io.Reader, f func(netip.Prefix, uint32) error) error {
	if file, ok := file.(fs.File); ok {
		if info, err := file.Stat(); err == nil && info.Size() > maxSize {
			return errTooLarge
		}
	}
	whole := &io.LimitedReader{R: file, N: maxSize + 1}
	value := &io.LimitedReader{R: transform.NewReader(whole, unicode.BOMOverride(transform.Nop))} // Windows may have written it anew
	err := decode(value, f)
	switch {
	case whole.N <= 0:
		return errTooLarge
	case value.N <= 0:
		return fmt.Errorf("this is no list of VRPs: it has a value of more than %d MiB", maxValue>>20)
	}
	return err
}

// decode reads the JSON. It renews the reader's limit for each value, which the decoder buffers as a whole.
func decode(in *io.LimitedReader, f func(netip.Prefix, uint32) error) error {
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
			return fmt.Errorf("this is no list of VRPs: it is nested more than %d levels deep", maxDepth)
		case err != nil:
			return errors.New("this is no complete list of VRPs; write one with rpki-client -j, or with routinator vrps --format json")
		case token == json.Delim('{') || token == json.Delim('['):
			depth++
		case token == json.Delim('}') || token == json.Delim(']'):
			depth--
		case depth == 1 && token == "roas":
			if _, err := d.Token(); err != nil { // [
				continue
			}
			for d.More() {
				var v vrp
				in.N = maxValue
				if err := d.Decode(&v); err != nil {
					return fmt.Errorf("cannot read VRP %d: %w", n+1, err)
				}
				p, err := spelling.Prefix(v.Prefix)
				asn, wrong := spelling.ASN(fmt.Sprint(v.ASN))
				if err := errors.Join(err, wrong); err != nil {
					return fmt.Errorf("cannot read VRP %d: %w", n+1, err)
				}
				if err := f(p, asn); err != nil {
					return err
				}
				n++
			}
			depth++ // its end comes next
		}
	}
}
