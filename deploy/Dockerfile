# docker build -f deploy/Dockerfile -t raftchaos:0.6.0 .
# Without Docker `make dist` makes the same image: its files come from the same two scripts, its settings from here.
FROM debian:12-slim AS built
RUN apt-get update && apt-get install -y --no-install-recommends binutils ca-certificates
COPY --from=mambaorg/micromamba:2 /bin/micromamba /usr/local/bin/
COPY . /src
RUN /src/deploy/package/payload.sh /payload /src && /src/deploy/image/files.sh /image /payload

FROM scratch
COPY --from=built /image /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin
# Nobody in particular. Only the peers on the nodes are root: deploy/kubernetes/nodes says so itself.
USER 65532
ENTRYPOINT ["raftchaos-entrypoint"]
# Without arguments, the image stands in for that of toxiproxy, which has the same default.
CMD ["-host=0.0.0.0"]
EXPOSE 8474
