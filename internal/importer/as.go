package importer

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ASTag returns the customer tag for an AS number, such as "as65010".
func ASTag(asn uint32) string { return fmt.Sprintf("as%d", asn) }

// ASNs returns the AS numbers from the tags of c. See ASTag for the format.
func ASNs(c *pb.Customer) []uint32 {
	var out []uint32
	for _, tag := range c.GetTags() {
		if digits, ok := strings.CutPrefix(strings.ToLower(tag), "as"); ok {
			if asn, err := spelling.ASN(digits); err == nil {
				out = append(out, asn)
			}
		}
	}
	return out
}

func isASTag(tag string) bool { return len(ASNs(&pb.Customer{Tags: []string{tag}})) > 0 }
