package output

import (
	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// WriteResult prints the response to a write request. The response must describe the result in a sentence,
// which its GetText method returns.
func (p *Printer) WriteResult(r interface {
	proto.Message
	GetText() string
	GetWrite() *pb.WriteInfo
},
) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	return nil
}
