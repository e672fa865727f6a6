package api

import (
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// RouterSession returns the BGP session that a Router document describes, and the document's
// violations. It is for tools that run without a cluster.
func RouterSession(in *pb.Router) (wanted.Router, []*pb.FieldViolation) {
	docs, list := convert.DocumentsFromProto([]*pb.Document{{Document: &pb.Document_Router{Router: in}}})
	var out wanted.Router
	for _, d := range docs {
		if r, ok := d.(*inventory.Router); ok {
			out = r.Session()
		}
	}
	return out, convert.ViolationsProto(list)
}

// CheckDocuments validates each document on its own and returns the violations. It is for tools
// that run without a cluster.
func CheckDocuments(in []*pb.Document) []*pb.FieldViolation {
	_, list := convert.DocumentsFromProto(in)
	return convert.ViolationsProto(list)
}
