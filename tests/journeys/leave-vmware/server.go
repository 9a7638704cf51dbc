// Runs govmomi's simulator as an ESXi host with two machines, and prints the path of each VMX file.
// While the file `cut` exists, the next request for the data of a disk deletes it and loses its connection.
// While the file `down` exists, all of them fail.
package main

import (
	"crypto/tls"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/vmware/govmomi/simulator"
)

func main() {
	model := simulator.ESX()
	if err := model.Create(); err != nil {
		log.Fatal(err)
	}
	service := model.Service
	service.Listen = &url.URL{Host: os.Args[1], User: url.UserPassword("root", "secret")}
	service.TLS = new(tls.Config)
	server := service.NewServer()
	inner := server.Config.Handler
	server.Config.Handler = http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		if strings.HasSuffix(request.URL.Path, "-flat.vmdk") && request.Method == "GET" {
			if _, err := request.Cookie("vmware_soap_session"); err != nil {
				http.Error(response, "no session", http.StatusUnauthorized)
				return
			} else if _, err := os.Stat("down"); err == nil {
				http.Error(response, "down", http.StatusInternalServerError)
				return
			} else if os.Remove("cut") == nil {
				panic(http.ErrAbortHandler)
			}
		}
		inner.ServeHTTP(response, request)
	})
	store := simulator.Map.Any("Datastore").(*simulator.Datastore).Info.GetDatastoreInfo().Url
	for _, machine := range simulator.Map.All("VirtualMachine") {
		if entity := machine.Entity(); entity.Name == "ha-host_VM1" {
			entity.Name = "ha-data%2fold 1"
		}
		fmt.Println(store + "/" + strings.SplitN(machine.(*simulator.VirtualMachine).Config.Files.VmPathName, "] ", 2)[1])
	}
	select {}
}
