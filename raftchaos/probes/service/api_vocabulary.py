"""The English words of which programmers make the routes of APIs, in the singular.

Most of them occur in the paths of at least two, or in the fields of at least eight, of the 797 public APIs of AWS and
Google. The words that Faker lists as personal names in any language, and those that SCOWL also lists as proper nouns,
were removed. Some of these were put back, such as `branch`, and the words of web frameworks were added.

Add no word that is a common first name.
"""

from typing import Final

API_VOCABULARY: Final = """
    abandon abort above absolute abuse accelerator acceptance accepted accessibility accessible accuracy achievements
    acknowledge acquire activated activation active actor actual actuator ad adapter added additional adjustment
    administrative administrator advance advanced advertise advertised advertiser advisor advisory affected affinity
    after age agency agent aggregate aggregated aggregation agreement ajax alarm album algorithm alias alignment
    allocate allocated allocation allow allowed already alt alternate alternative always amount analyses analysis
    analyze analyzed analyzer ancestor ancestry anchor and angle annotate annotation announcements anomaly anonymous any
    anywhere append appliance applicable applied apply approval approved approximate architecture archived area argument
    array artifact aspect aspx assertion assessment assign assigned assignment assist assistant associate associated
    association assume atom attach attached attack attempt attestation attribute attribution audience audio
    authenticated authentication authority authorization authorized auto automated automatic automation autonomous
    auxiliary available average avg background backup bad badge balancing band bandwidth bank bans base based baseline
    basic batching bearer before behavior benefit beta between bid bidders big billed bin binary bind binding bit
    blacklist blob block blocked blocking blueprint body bookmark boost boot bootstrap border borrow bot bottom bound
    boundary bounded bounding box boxed branch branding break breakdown broker browser bucket budget buffer build
    builder built bulk bundle burst bus business button buyer by bypass byte cached caching calculate calculated
    calculation caller canary canceled cancellation cancelled candidate canned canonical capability capacity captcha
    caption capture carrier case cashier categorical cause cell center certificate cgi chain challenge changed character
    chart checked checkpoint child children choice chunk cipher citation class classification classify classroom clean
    cleanup clear click clip clone closed cloud cluster collaboration collaborator collect collector color column
    combination command commit commitment common communication compare comparison compatibility compatible compilation
    completed completion compliance compliant component compose composite composition compression computation compute
    computed concurrency concurrent condition conditional conference confidence confidential configuration configure
    configured confirmation conflict conflicting connected connection connectivity connector consent consistency console
    consolidation constraint consumed consumer container contains context continuation continue continuous contract
    contributor control controller conversational converse conversion convert cookie coordinate copied copy core
    corrected correction cost county cover coverage crash created creation creative credential criteria criterion
    critical cron crop csrf custom customization cutoff cycle daily database date datum day db deactivate dead deadline
    deals decimal decision declaration decline decode decrease decryption dedicated default define defined definition
    delay delegate delegated delegation deleted deletion delimiter demand demote denied deny dependency dependent
    depends deploy deployed deployment deprecate deprecated deprecation depth derived describe description descriptive
    descriptor desired desktop destination destroy detach detailed detect detected detection detector developer
    deviation diagnose diagnostic dialog dictionary diff difference digest digital dimension direct direction directory
    disable disabled disallowed disassociate disassociated disconnect discover discovered discovery disk dismiss display
    disposition dissociate dist distance distinct distinguished distribute distribution documentation does domain done
    double down drain drift drive driver drop dropped dry dual due dump duplicate duration duty dynamic earliest echo
    edge edition effect effective egress elapsed elastic element eligibility eligible embed emergency emissions emoji
    empty enable enabled encoded encoding encrypt encrypted encryption end ended energy enforce enforced enforcement
    engagement engine enhanced enrichment enroll enrollment enterprise entitled entitlement entity enumerate environment
    ephemeral epoch equals escalate escape estimate estimated estimation evaluate evaluated evaluation evidence exact
    exam example exceeded exception exchange exclude excluded exclusion exclusive exec executable execute executed
    execution executor exempted exist existence existing exit expand expanded expansion expected experience experiment
    expiration expire expired expiry explain explanation explicit exploit exponential exported expose express expression
    extend extended extension external externally extra extract extracted extraction face facet factor fail failed
    failure false family faq fast fault federated federation fee field fill filterable filtered filtering final finalize
    finalized find finding fine fingerprint finish finished firewall first fix fixed flat fleet flex float flow flush
    follower following font for forbidden force forced forecast format formation formatted forum forward forwarding
    found fraction fragment frame framework free frequency freshness friend friendly from fulfillment full fully
    function future gain gallery gender general generate generated generation generative generators generic gif gift
    gist git given global glossary goal gov governance governed granted grants granularity greater grid ground grounding
    grouping guardrail guest guidance handle handler handling handshake hard hardware harness harvest has hash head
    header healthy heartbeat height hex hidden hide hierarchy high highlight hint histogram historical hold homepage hop
    horizontal host hosted hot hour hourly hub human hybrid hyper icon idempotent identification identifier identity
    idle ignore ignored illegal immediately immutable impact impacted importance imported impression improvements
    inactive inbound incident include included inclusion inclusive incompatible incomplete increase increment
    incremental indexed indexing indicator indices individual industry inference inferred information infrastructure
    ingest ingested ingestion ingress inherit inherited initial initialization initialize initiate initiated initiation
    inject injection inline input inquiry insert insertion insight inspect inspection install installation installed
    instance instant instruction instrument insufficient int integer integrated integration integrity intended intent
    interaction interconnect interest interface intermediate interpolation interpreter interrupt interruption interval
    invalid invalidate investigation invited invocation invoke invoked ip isolation issued issuing iteration iterator
    join journal journey jpeg jpg jsp justification jwks jwt keep kernel keyword knowledge known lab labeling lag lake
    lambda landing language large last lat latency latitude launch launched layer layout lead learning lease leave
    legacy legal length lens lesson letter level library license life lifetime limited line lineage linear linked lint
    listen listener loading local locale locality localized locked lockout logger logging logical logo logoff logon
    longitude look loop loss lower loyalty machine main maintenance maker malformed malware managed management manager
    mandatory manifest manual manufacturer many mapper mapping margin markdown marker market marketplace mask match
    matched matching material matrix maximum mean measure measurement median medical medication medium meeting
    membership memory merchant merge merged meshes metadata metered metering meters method migrate migrated migration
    milestone milliseconds mime minimum minute mirroring mismatch missing mixed mobile mode moderation moderators
    modification modified modifier modify module money monitor monitored monitoring month monthly most mount move movie
    multi multiple multiplier mutate mutation mute mutual my named native natural navigation nearby needed negated
    negative negotiation neighbors nested net network networking newsletter node non none normalization normalized not
    notebook notice now null number numeric numerical object objective observation observed occurrence of off offering
    office offline offset oidc old on one online only openapi openid operating operation operator opportunity ops opt
    opted optimal optimization optimize optimized optimizer optional orchestration ordered ordering org organizational
    orientation origin original origination other otp outbound outcome outgoing outpost output over overall overlap
    overlay overridden override overwrite owned owner ownership owning pack packaging packet padding pagination paid
    pair panel paragraph parallel parallelism parameter parent parquet parsed parser parsing part partial participant
    partition partner party pass passed patch path patient pattern pause paused payer payload payout payroll pdf peak
    peer peered peering pending percent percentage percentile perform performance period permanent permitted persistence
    persistent person persona personal phase phone phrase physical pickup pin pinned pipeline pitch pixel placeholder
    placement plain plane planning platform play playback playlist plugin plus pod podcast point polygon pool popular
    port portal portfolio position positive possible postal posture potential precision precondition predefined
    predicate predict predicted prediction predictive preferred prefix prepare prepared prescription presence present
    presentation preserve preset pretty previous primary primitive principal print prior priority privacy privileged
    probability probe problem processed processing processor producer production profiling program progress projection
    prometheus promo promote promotion prompt propagate propagation property proposal proposed protected protection
    protocol provenance provide provided provider provision provisioned provisioning proxy pub publication publicly
    published publisher publishing pull purchased purge purpose qualified qualifier quality quantity queued quick quiz
    quota radius random range rank ranking ratio rationale raw reached reactions reader realms reason reasoning rebuild
    recall receive received receiver recent recipe recipient recognition recognize recommended reconciliation
    reconciling recorded recording recover recovery recreate recurrence recurring recursive recycle redeem redirect
    reduction ref reference referenced refreshed region regional registered registration registry reject rejected
    rejection rejoin related relation relationship relative relay release relevance relevant reload remaining remote
    removal removed rename rendered rendering renew renewal reopen reorder repair repeat replace replaced replacement
    replay replica replicate replicated replication repo reported reporting repository reputation requested requester
    require required requirement reschedule resend reserved resiliency resolution resolve resolved resolver respond
    response responsibility restart restaurant restore restored restrict restricted restriction resume retain retention
    retrieval retrieve retrieved retry returned reuse reveal revenue reverse revert revision revocation revoke revoked
    reward ride right rings risk rollback root rotate rotation router routing row rss rubrics runner running safe safety
    same saml sample sampled sampling sandbox satisfies saved savings scalar scale scaling scan scanned scanning
    scenario scheduled scheduler scheduling schema scheme scope scoped scoring screen screenshot script seat second
    secondary secret section secure security seed seek seen segment segmentation select selected selection selective
    selector self seller semantic sender sending sensitive sensitivity sent sentiment separator sequence serial
    serialized series serving setup severity shadow shape shard shared sharing sheet shelf shielded shift shrink
    shutdown side signal signature signed signer signing signout similarity simple simulate simulations since single
    sink size skill skip skipped slice slot snapshot snippet soft software solution sort sorting source space span
    spatial speaker spec special specific specification specified speech speed spend split spot sprites ssh sso stack
    stage staging stale stamp standard standby started starting startup statement step stopped stopping storage stored
    story strategy streaming strength strict string strip structure structured student studies studio style sub subject
    submission submitted subscribed subscriber substitution subtitle succeeded success successful suffix suggest
    suggested suggestion suite sum supplemental supplier supported suppressed suppression survey suspend suspended
    suspension svg swagger swap switch symbol synced synchronization synonyms syntax synthesize synthetic table tagging
    tail talk target targeted targeting taxonomies technology telemetry temperature temporary tenancy term terminal
    terminate terminated termination testers testing text than theme thing thinking third threat threshold throttle
    throttled throttling through throughput thumbnail tier tile timed timer timestamp timezone timing title to toggle
    tolerance tool toolbar top topology trace tracing tracker trade traffic train training transcript transcription
    transferred transform transformation transformer transit transition translate translation transparency transport
    trash travel treat treatment tree trend trending trial trigger triggered trim truncated trust trusted tune tuning
    tunnel turn tweet two type ui unauthenticated unauthorized unavailable under unexpected unfollow unhealthy unified
    unique unit universal unlock unreachable unread unspecified unsubscribe unsupported until unused updated updater
    upfront upgrade uploaded upper upstream usable use used username utilization utterance valid validation validity var
    variable variant vault vector vehicle vendor verb verbose verdict verification verified vertex vertical viewer
    violating violation virtual visibility visible visual vocabulary voice volume voucher vulnerability vulnerable wait
    waiting warehouse warm warning wasm watch watermark webp website week weekly weight weighted well what when widget
    width wiki window with withdraw withdrawal within without woff word workforce working workload wp wrapped wrapper
    writer written yaml year zero zip zonal zone
"""
