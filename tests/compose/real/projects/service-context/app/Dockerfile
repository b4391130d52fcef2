FROM base
RUN cp /version /copy
